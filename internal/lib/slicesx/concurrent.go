package slicesx

import "sync"

// MapConcurrently is like Map, but calls f for all elements at the same time.
func MapConcurrently[T, U any](all []T, f func(T) U) []U {
	results := make([]U, len(all))

	var calls sync.WaitGroup
	for i := range all {
		calls.Go(func() { results[i] = f(all[i]) })
	}
	calls.Wait()
	return results
}
