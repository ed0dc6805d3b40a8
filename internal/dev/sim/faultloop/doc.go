// Package faultloop changes rows while seeded faults overlap, and then requires every target to
// equal its query.
package faultloop
