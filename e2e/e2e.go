// Package e2e contains the end-to-end tests. They run the real binary between real databases and a
// real Kafka, while processes and servers are stopped, killed and misconfigured.
//
// Every claim about loss is checked against a ledger: each transaction of the load records which
// messages it must produce, and all of Kafka is read and compared. No test asserts on speed.
//
// Environment variables make the tests longer or repeatable:
//
//	TEST_SEED             repeats the random choices of a run
//	E2E_SEEDS             how many seeds of random migrations are played, from TEST_SEED on
//	E2E_KILLS             how often the process is killed
//	E2E_ROWS              the rows of a huge transaction, or the initial rows of a table
//	E2E_SOAK=1            keeps Kafka down for longer than the Postgres replication timeout
//	E2E_REAL_INTERVALS=1  waits out the policy intervals that some tests shorten
//
// `make soak` sets them. `make chaos` and `make chaos-consumers` set the variables of the long runs
// with random faults.
package e2e
