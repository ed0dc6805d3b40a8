// Command bench compares kafkasync with baselines that do the minimum of each task: pg_recvlogical
// writing to /dev/null for reading the WAL, a bare loop over librdkafka for producing to Kafka, and
// prebuilt documents sent to OpenSearch for a store. With -peer, it also measures a competing
// product. Run it with `make bench`.
//
// The programs in a comparison take turns within one run, on the same topic or the same WAL or
// binlog of a real database. A real Kafka acknowledges every row. A lost row is an error; a slow
// result is not. The command uses only servers that it has started.
//
// # One run
//
// Follow `go run ./bench -only commit`:
//
//  1. The flags select rows of the table of parts (options.go, parts.go). A row names its
//     benchmark, and says when it runs and what it needs.
//  2. The rig starts Kafka and the database, builds kafkasync, and fills a table (rig/rig.go).
//  3. Each selected benchmark gets the rig in turn (main.go). The part "commit" belongs to
//     stream.Rounds, which warms Kafka up and runs its parts once per round (stream/rounds.go).
//  4. The benchmark describes its config file as a program.Config (stream/pipeline.go). Package
//     program writes that file into a new folder, and starts, watches and stops the processes
//     there. All parts run kafkasync this way, and Debezium and PGSync too.
//  5. Once the node has caught up and the machine is idle, one UPDATE changes all rows. The clock
//     runs from its COMMIT until Kafka has the last message (stream/commit.go), and /proc tells
//     the CPU time and the memory (stream/sample.go).
//  6. The benchmark returns the medians of its rounds as Markdown (stream/results.go). The report
//     is these sections, after a description of the machine (environment.go).
//
// # Reading order
//
// Each package imports only those before it. These are shared:
//
//   - poll, machine, report: waits, /proc, and figures and tables
//   - program: the config files and processes of the measured programs
//   - database: Postgres, MySQL and MariaDB
//   - rig: the common flags and servers
//   - search: an index of OpenSearch
//   - shop: a new database and index for one measurement of a store
//
// These hold the parts:
//
//   - stream: readers, commit, backfill, latency, sustained, track
//   - cluster: cluster, delays
//   - stores: stores, indexers, edits, background, embeddings, table, many, restarts, tenants
//   - busy: busy, reindex, replica
//   - large, gap, attach, overtake, cascades, destination: the part of that name
//
// A new part is a type with a method Measure, and a row in parts.go.
package main
