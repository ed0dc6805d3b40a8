package source

import "time"

// ProbeBytes is how much Server.CheckReachable sends and receives. It is more than any packet
// holds, because a path with a wrong MTU drops only full packets.
const ProbeBytes = 10_000

// SilenceReporter is a stream that knows when it last heard from its server.
type SilenceReporter interface {
	// Silence returns how long the server has sent nothing on any of the stream's connections. It
	// is at most about a second while the server is well. Any goroutine may call it.
	Silence() time.Duration
}
