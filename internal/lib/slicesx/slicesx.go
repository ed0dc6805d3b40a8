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

// Distinct returns the first occurrence of each element. It takes quadratic time.
func Distinct[T comparable](all []T) (distinct []T) {
	for _, one := range all {
		distinct = AppendNew(distinct, one)
	}
	return distinct
}

// AppendNew appends an element, unless the slice contains it.
func AppendNew[T comparable](all []T, one T) []T {
	if slices.Contains(all, one) {
		return all
	}
	return append(all, one)
}
