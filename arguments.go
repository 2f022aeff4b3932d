package typedqueue

import "context"

// This file contains the checks of arguments that several types share.

// checkKey panics if key cannot be used as a map key. A NaN could be inserted
// but never found again. An interface value that holds a slice, map or function
// makes the comparison itself panic.
func checkKey[K comparable](key K) {
	if key != key {
		panic("typedqueue: item or key is not equal to itself (NaN)")
	}
}

// checkContext panics if ctx is nil.
func checkContext(ctx context.Context) {
	if ctx == nil {
		panic("typedqueue: nil context")
	}
}

// keyOf returns keyFunc(obj), and panics if that is not a valid key.
func keyOf[K comparable, V any](keyFunc func(V) K, obj V) K {
	if keyFunc == nil {
		panic("typedqueue: no key function; use NewFIFO, NewDeltaFIFO or NewStore")
	}
	key := keyFunc(obj)
	checkKey(key)
	return key
}
