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
	fuzzProperty(f, func(t *rapid.T) {
		i := rapid.IntRange(0, len(properties)-1).Draw(t, "property")
		properties[i](t)
	})
}

// FuzzDeltaFIFO is like FuzzQueue for DeltaFIFO.
func FuzzDeltaFIFO(f *testing.F) {
	fuzzProperty(f, deltasReplayToSourceState)
}

// fuzzProperty fuzzes property. It seeds the corpus with long inputs, because
// rapid skips an input that ends before the property has drawn all its values.
func fuzzProperty(f *testing.F, property func(*rapid.T)) {
	const numSeeds, seedSize = 2, 32 << 10
	random := rand.NewChaCha8([32]byte{})
	for range numSeeds {
		seed := make([]byte, seedSize)
		random.Read(seed)
		f.Add(seed)
	}
	f.Fuzz(rapid.MakeFuzz(property))
}
