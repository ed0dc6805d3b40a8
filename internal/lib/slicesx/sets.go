package slicesx

import (
	"cmp"
	"slices"
)

// Filter returns a copy with only the elements that match.
func Filter[T any](all []T, matches func(T) bool) []T {
	return WithoutFunc(all, func(one T) bool { return !matches(one) })
}

// ContainsAll reports whether each wanted element is in all.
func ContainsAll[T comparable](all, wanted []T) bool {
	return !slices.ContainsFunc(wanted, func(one T) bool { return !slices.Contains(all, one) })
}

// SameElements reports whether a and b differ at most in their order.
func SameElements[T cmp.Ordered](a, b []T) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// All reports whether every element matches.
func All[T any](all []T, matches func(T) bool) bool {
	return !slices.ContainsFunc(all, func(one T) bool { return !matches(one) })
}

// Without returns a copy without the unwanted elements.
func Without[T comparable](all []T, unwanted ...T) []T {
	return WithoutFunc(all, func(one T) bool { return slices.Contains(unwanted, one) })
}

// WithoutFunc returns a copy without the elements that match.
func WithoutFunc[S ~[]T, T any](all S, matches func(T) bool) S {
	return slices.DeleteFunc(slices.Clone(all), matches)
}

// SortedSet returns the elements of the lists in ascending order, each once; nil if there are none.
func SortedSet[T cmp.Ordered](lists ...[]T) []T {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}
