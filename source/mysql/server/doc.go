// Package server connects to MySQL and MariaDB, and asks a server who it is: its identity, its role
// in replication, its settings and how far its binlog goes. It also turns the errors of a server
// into faults.
//
// # From a URL to a result
//
//  1. A Dialer takes the hosts of a URL (config.go), and tries them in turn (dialer.go). It logs in
//     with the TLS that the server offers (greeting.go), and explains a refusal (dialer_faults.go).
//  2. It asks the server who it is (identity.go). Of several hosts it takes the primary (role.go,
//     role_primary.go, galera.go). Pinned later returns to that same server (pinned.go).
//  3. The Session overrides the server's defaults (settings.go), and runs statements (session.go,
//     quote.go). Query reads their rows into structs (query.go). Classify explains their errors
//     (faults.go).
//
// # Reading order
//
// Read the files in the order above, and then:
//
//   - position.go: how far the binlog goes, and how much of it is committed
//   - replica_lag.go: how far the server is behind its own primary
//   - facts.go, retention.go, provider.go: the server's settings, and the advice for managed
//     servers
//   - prefetch.go, prepared.go: many statements in one round trip, and rows in the binary protocol
//   - abandoned.go: statements that outlive their connections
package server
