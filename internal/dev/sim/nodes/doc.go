// Package nodes holds the scenarios of the cluster itself: elections, handovers, membership and
// tokens.
package nodes
