// Package systemd knows how systemd runs a service: which variables an environment file gives it,
// which files it can read, and how the journal learns the priority of a line.
package systemd
