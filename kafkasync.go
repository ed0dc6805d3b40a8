// Package kafkasync defines the core types of the change data capture (CDC) connector: the message,
// its format in Kafka, and the description of a failure for an operator.
//
// kafkasync reads the Postgres WAL or the MySQL or MariaDB binlog, turns every committed row change
// into a message that holds only the row's key, and publishes it to Kafka. A consumer fetches the
// row when it handles the message, so duplicate and late messages are harmless; only a lost message
// would do harm.
//
//	source -> route -> sink -> checkpoint (Raft) -> confirmed to the database
//
// At all times, even after a crash:
//
//	confirmed to the database <= committed in Raft <= acknowledged by Kafka
//	<= read from the WAL or binlog
//
// The message format changes only together with its golden tests. The package
// imports only the standard library and does no I/O.
package kafkasync
