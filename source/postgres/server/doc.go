// Package server opens connections to a Postgres server, and turns its errors into Faults. The
// other packages of the source build on it.
//
// # From a URL to a connection
//
//  1. Settings parses the URL (config.go), and adds the session settings that decoding relies on
//     (connect_settings.go).
//  2. One URL can lead to several servers (hosts.go). A Dialer picks among them (dialer.go) by
//     their Identity (identity.go), which includes a point in the WAL (position.go).
//  3. Connect logs in (connect.go, connect_dial.go, connect_iam.go), and refuses a pooler that lets
//     connections share backends (connect_proxy.go).
//  4. The caller runs its queries (sql.go). Classify explains their errors (faults.go), and those
//     of the login (faults_connect.go).
//
// # Reading order
//
// Read the files in the order above, and then:
//
//   - facts.go, provider.go: the server's settings, and the advice for managed servers
//   - wal.go, transactions.go, probe.go: the end of the WAL, open transactions, and signs of life
//   - connector.go, connector_session.go: the connections of a store that writes to Postgres
package server
