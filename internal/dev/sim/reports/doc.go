// Package reports holds the scenarios of what operators read: conditions and their fixes, events,
// staleness and the output of status.
package reports
