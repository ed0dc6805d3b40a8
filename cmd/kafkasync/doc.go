// Command kafkasync keeps a search index, a cache or a table equal to a SQL query. It reads the
// Postgres WAL or the MySQL or MariaDB binlog, and can also publish the id of every changed row to
// Kafka.
//
// This package only parses flags, queries nodes and prints results. The exit status is 0 for
// success, 1 for failure and 2 for a usage error.
//
// # From a command line to its output
//
// Most commands are one request to a node. Take 'kafkasync store adopt search':
//
//  1. run builds the tree of commands, and lets cobra parse the line (main.go). All output passes
//     through a writer that escapes control characters, because it can quote rows (escape.go).
//  2. The command says only which request it stands for (store.go). Without --yes, the request is
//     a dry run.
//  3. The config file gives the addresses of the nodes, and the token (config_file.go). Only those
//     keys are read, so the command needs no database password.
//  4. Package client sends the request to a node, which passes it on to the leader. The result is
//     printed as text or as JSON (remote.go).
//  5. An error returns to run, which prints it once, with its risk and its fix (print.go). A
//     command that has already printed its failure returns errReported.
//
// # Reading order
//
// Read the files above first. Each other file is named after its command:
//
//   - Commands that show the cluster: status.go, events.go and store_list.go. Package health
//     decides what is a problem, and status_text.go only lays it out.
//   - Commands that change it: pipeline.go, backfill.go, member.go, reload.go and store_*.go.
//   - Commands that read Kafka themselves: consume.go, consumer.go and dlq.go.
//   - Commands that need no node: init.go, check.go, demo.go, version.go and man_pages.go.
//   - The two servers: run.go runs a node, and stores.go a store process. They share process.go. A
//     single node starts its own store process (run_stores.go), and may embed a broker
//     (embedded.go).
package main
