// Package renames tests, on whole nodes in simulated time, that a migration which renames or adds a
// table loses nothing and leaks nothing.
package renames
