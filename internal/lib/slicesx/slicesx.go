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

// Identical reports whether a and b are the same elements of the same array. For lists that are
// replaced but never modified, that proves equality without reading them.
func Identical[T any](a, b []T) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// Set returns the elements as the keys of a map.
func Set[T comparable](all []T) map[T]bool {
	set := make(map[T]bool, len(all))
	for _, one := range all {
		set[one] = true
	}
	return set
}

// GroupBy groups elements by the key that kindOf returns, in order of first appearance. It skips
// elements for which kindOf returns false.
func GroupBy[T any, K comparable](all []T, kindOf func(*T) (kind K, has bool)) (groups [][]*T) {
	at := map[K]int{}
	for i := range all {
		kind, has := kindOf(&all[i])
		if !has {
			continue
		}

		group, known := at[kind]
		if !known {
			group = len(groups)
			groups = append(groups, nil)
			at[kind] = group
		}
		groups[group] = append(groups[group], &all[i])
	}
	return groups
}
