// Package manual holds only tests. They compare the manual with the repository: its links, and the
// files, commands and metrics that it names.
package manual
