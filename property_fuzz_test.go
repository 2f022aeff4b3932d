package typedqueue_test

import (
	"math/rand/v2"
	"testing"

	"pgregory.net/rapid"
)

// FuzzQueue checks the properties of the work queues with calls that are chosen
// for their code coverage rather than at random.
func FuzzQueue(f *testing.F) {
	properties := []func(*rapid.T){
		queueMatchesTextbook,
		invariantHolds,
		queueMatchesModel,
		earliestRequestWins,
		resultDecidesNextAttempt,
		neverProcessedTwiceAtOnce,
		noAddIsLost,
		duplicatesCollapse,
		fifoWithinPriority,
		nothingDeliveredEarly,
		backoffIsRespected,
		shutdownAccountsForEveryItem,
		finishingTerminates,
		noWorkerIdles,
		capacityHolds,
		producersWaitOnlyWhileFull,
		onlyBadItemsAreDiscarded,
		groupsKeepTheirLimit,
		groupsTakeTurns,
		scheduleOutlastsDelivery,
		eachAdditionIsCountedOnce,
		noItemStarves,
		highestPriorityComesFirst,
		nothingDeliveredWhilePaused,
	}
	fuzzProperties(f, properties)
}

// FuzzDeltaFIFO is like FuzzQueue for the FIFOs.
func FuzzDeltaFIFO(f *testing.F) {
	fuzzProperties(f, []func(*rapid.T){
		deltasReplayToSourceState,
		deltaFIFOMatchesModel,
		fifoMatchesModel,
	})
}

// fuzzProperties fuzzes properties. It seeds the corpus with long inputs, because
// rapid skips an input that ends before a property has drawn all its values.
func fuzzProperties(f *testing.F, properties []func(*rapid.T)) {
	const numSeeds, seedSize = 2, 32 << 10
	random := rand.NewChaCha8([32]byte{})
	for range numSeeds {
		seed := make([]byte, seedSize)
		random.Read(seed)
		f.Add(seed)
	}
	f.Fuzz(rapid.MakeFuzz(func(t *rapid.T) {
		i := rapid.IntRange(0, len(properties)-1).Draw(t, "property")
		properties[i](t)
	}))
}
