package raftstate

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
)

// logAdapter forwards the Raft library's log messages to slog. Every message below error level
// becomes a debug message, because the library warns about routine events such as elections and
// missed heartbeats. Errors become warnings. The exceptions are the errors that repeat many times a
// second while a peer is down or after a leader change. The embedded null logger supplies the
// methods that the library never calls.
type logAdapter struct {
	hclog.Logger
	log *slog.Logger
}

func newLogAdapter(log *slog.Logger) *logAdapter {
	return &logAdapter{Logger: hclog.NewNullLogger(), log: log.With("component", "raft")}
}

func (a *logAdapter) Trace(string, ...any)          {}
func (a *logAdapter) Info(msg string, args ...any)  { a.Debug(msg, args...) }
func (a *logAdapter) Warn(msg string, args ...any)  { a.Debug(msg, args...) }
func (a *logAdapter) Debug(msg string, args ...any) { a.log.Debug(msg, formatHclogArgs(args)...) } //nolint:sloglint // the message is the library's

func (a *logAdapter) Error(msg string, args ...any) {
	noise := []string{
		"failed to make requestVote RPC",
		"failed to appendEntries to",
		"failed to heartbeat to",
		"failed to pipeline appendEntries",
		"failed to start pipeline replication to",
		"failed to send snapshot to",
		"failed to decode incoming command",
		"failed to flush response",
		"peer has newer term, stopping replication",
	}
	if slices.Contains(noise, msg) {
		a.Debug(msg, args...)
		return
	}

	a.log.Warn(msg, formatHclogArgs(args)...) //nolint:sloglint // the message is the library's
}

func (a *logAdapter) With(args ...any) hclog.Logger {
	return &logAdapter{Logger: a.Logger, log: a.log.With(formatHclogArgs(args)...)}
}

func (a *logAdapter) Named(string) hclog.Logger { return a }

// formatHclogArgs evaluates hclog.Format arguments, which slog does not support.
func formatHclogArgs(args []any) []any {
	out := make([]any, len(args))
	for i, a := range args {
		out[i] = a
		f, ok := a.(hclog.Format)
		if !ok || len(f) == 0 {
			continue
		}
		if format, ok := f[0].(string); ok {
			out[i] = fmt.Sprintf(format, f[1:]...)
		}
	}
	return out
}
