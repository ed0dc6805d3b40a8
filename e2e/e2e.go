// Package e2e contains the end-to-end tests: the real binary, between a
// real Postgres and a real Kafka, while processes and servers are stopped,
// killed and misconfigured.
//
// Every claim about loss is checked against a ledger: each
// transaction of the load records which messages it must produce, and all of Kafka
// is read and compared. No test asserts on speed.
//
// Environment variables make the tests longer: E2E_SEED repeats a run's random
// choices, E2E_KILLS is how often the process is killed, E2E_ROWS how many rows
// one transaction changes or a table has at first; E2E_SOAK=1 keeps Kafka down for longer than the Postgres replication timeout;
// E2E_REAL_INTERVALS=1 waits out the policy intervals that some tests shorten. `make soak` sets them, `make chaos` and `make
// chaos-consumers` set those of the long runs with random faults.
package e2e
