// Package pipelines holds the scenarios of pipelines and their consumers: gaps, recoveries,
// truncates and rebuilds.
package pipelines
