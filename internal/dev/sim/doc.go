// Package sim runs whole nodes and store processes in simulated time, with the database, Kafka, the
// targets and the network in memory. [Run] hands a scenario three nodes, and [RunStore] also a
// store.
//
// The scenarios are the tests of the packages below this one, by subject, so that each subject runs
// and is cached by itself. What only one subject needs stays in its package.
package sim
