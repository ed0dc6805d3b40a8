// Package devstack runs real servers on this machine for tests, the demo, benchmarks and manual
// use: PostgreSQL with its standbys, PgBouncer, MySQL and MariaDB with their replicas, Apache
// Kafka, OpenSearch and Redis. They are child processes on free loopback ports, each in its own
// directory.
//
// A function that starts a server returns once the server responds. If the server does not start,
// the error shows the end of its log. No server and no temporary directory outlives the process
// that started it, even if that process dies by kill -9: then a guard process cleans up.
//
// The package never touches a server that it did not start, and its servers listen only on
// 127.0.0.1.
//
// # From the install to the end
//
// Follow a MariaDB. The other servers take the same steps.
//
//  1. Install looks ComponentMariaDB up in the table of installers, and takes a lock that all
//     processes of the machine share (install.go).
//  2. The installer unpacks Debian's packages beside the system (mysql_install.go, debian.go), and
//     creates a data directory that every server will copy. The result appears in the cache by one
//     rename, so an interrupted install leaves nothing half done (cache.go).
//  3. StartMariaDB creates the instance: a temporary directory, and a guard (instance.go,
//     guard.go). In the gate, that needs a permit (gate.go).
//  4. It reserves a port, which stays the server's across restarts (port.go), and writes my.cnf
//     (mysql.go).
//  5. The process tells the guard its PID, and becomes the server. The start returns once the log
//     says that the server is ready (process.go).
//  6. A test runs SQL (mysql_admin.go), adds a replica (mysql_replica.go), or stops, kills and
//     restarts the process. The directory stays.
//  7. Close kills the server, and closes the guard's pipe. The guard then removes the directory. If
//     the test's process dies first, the kernel closes the pipe, and the guard kills the server
//     too.
//
// Installing and running are one package, because the two need each other: Kafka's install runs a
// broker once, to record the classes that it loads.
//
// # Reading order
//
// Read the files in the order above. The others are:
//
//   - where programs come from: apt.go, conda.go, java.go (Maven), packages.go (pip and npm), and
//     run.go, which runs their commands
//   - the servers: postgres*.go, pgbouncer.go, mysql*.go, kafka*.go, registry.go, opensearch*.go,
//     elasticsearch.go and redis.go
//   - programs that the caller runs itself: prometheus.go, llama.go and mysql_daemon.go
//   - around servers: tls.go (certificates), proxy.go (network delay), programs.go (a cluster of
//     kafkasync nodes) and share.go (one JVM for all test processes)
//
// Tests get their servers through package devtest.
package devstack
