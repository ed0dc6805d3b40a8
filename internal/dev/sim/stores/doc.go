// Package stores holds the scenarios of stores: loads, reindexes, waits, damage, replicas,
// tenants and restarts.
package stores
