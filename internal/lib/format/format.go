// Package format has the number of the format in which nodes and store processes store and
// exchange data.
package format

// Number is the format of this program. Programs with different numbers refuse each other, and a
// node halts at stored data with a higher one. Raise it, once for each release, if anything that
// they store or exchange changes.
const Number = 13
