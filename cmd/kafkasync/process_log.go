package main

import (
	"bytes"
	"context"
	"io"
	stdlog "log"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/logqueue"
	"github.com/kafkasync/kafkasync/internal/lib/systemd"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// logFlushTimeout is how long a process waits for its log before it exits.
const logFlushTimeout = time.Second + wait.MaxStall

// processLog is the log of 'kafkasync run' or 'kafkasync stores'.
type processLog struct {
	*slog.Logger

	queue  *logqueue.Writer
	stderr io.Writer // underneath the queue; a child process has its own queue
}

// openLog returns the log that everything in the process writes to. From now on, a blocked or
// closed standard error neither stops nor kills the process.
func (f *processFlags) openLog(cmd *cobra.Command) (*processLog, error) {
	if f.format != "text" && f.format != "json" {
		return nil, usageErrorf("--log-format must be text or json, not %q", f.format)
	}

	stderr := unescapedWriter(cmd.ErrOrStderr())
	lines := stderr
	if stderr == os.Stderr && systemd.IsJournal(os.Stderr) {
		lines = systemd.JournalWriter{Journal: stderr}
	}

	queue := logqueue.New(lines, f.droppedLinesNotice)
	cmd.Root().SetErr(controlCharEscaper{queue}) // the command's error must not block either

	if stderr == os.Stderr {
		// Without a handler, SIGPIPE kills a Go program that writes to a closed standard error. The
		// other commands rely on that, as in 'kafkasync consume | head'.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
		stdlog.SetOutput(queue) // for libraries such as net/http
	}

	return &processLog{Logger: f.newLogger(queue, f.level), queue: queue, stderr: stderr}, nil
}

func (f *processFlags) newLogger(w io.Writer, level slog.Level) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	if f.format == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// droppedLinesNotice ignores --log-level, because the dropped lines may have been errors.
func (f *processFlags) droppedLinesNotice(dropped uint64) []byte {
	var line bytes.Buffer
	f.newLogger(&line, slog.LevelWarn).Warn("log lines were dropped, because the log was blocked or could not be written", "lines", dropped)

	return line.Bytes()
}

// warnOfLineBreaks names the likely cause, before a server rejects a password.
func (l *processLog) warnOfLineBreaks(ctx context.Context, cfg *config.Config) {
	for _, name := range cfg.Inputs.WithLineBreak {
		l.WarnContext(ctx, "an environment variable ends with a line break, which is sent as a part of the password", "variable", name)
	}
}

// noteLoopbackInContainer explains why 'docker run --publish' shows no status page.
func (l *processLog) noteLoopbackInContainer(ctx context.Context, cfg *config.Config) {
	host, _, _ := net.SplitHostPort(cfg.HTTP.Listen) // the config has validated it
	if config.InContainer() && net.ParseIP(host).IsLoopback() {
		l.InfoContext(ctx, "a published port cannot reach the status page on loopback; without --network host, set http.listen to :7480",
			"listen", cfg.HTTP.Listen)
	}
}

// flushLog waits for the last lines of a command that has called openLog.
func flushLog(root *cobra.Command) {
	if queue, ok := unescapedWriter(root.ErrOrStderr()).(*logqueue.Writer); ok {
		queue.Flush(logFlushTimeout)
	}
}
