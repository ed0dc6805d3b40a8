// Package slicesx has the functions on slices that package slices lacks.
package slicesx

import "slices"

// Map returns the result of f for each element. The result is never nil.
func Map[T, U any](all []T, f func(T) U) []U {
	results := make([]U, len(all))
	for i := range all {
		results[i] = f(all[i])
	}
	return results
}

// Find returns a pointer to the first element that matches, or nil.
func Find[T any](all []T, matches func(T) bool) *T {
	if i := slices.IndexFunc(all, matches); i >= 0 {
		return &all[i]
	}
	return nil
}
