// Package differential makes the same random calls on a RateLimitingQueue and
// on its counterpart in k8s.io/client-go/util/workqueue, in virtual time, and
// checks that the results are equal.
//
// It covers only what both packages promise, and so avoids these cases:
//
//   - Done without a matching Get, which can make client-go enqueue an item
//     twice.
//   - Equal deadlines, whose order client-go leaves unspecified.
//   - A retry that overlaps with another addition of the item. In client-go a
//     retry is just an AddAfter, so it neither delays that addition nor is
//     satisfied by it.
//   - AddRateLimited after ShutDown, for which client-go charges the limiter.
package differential
