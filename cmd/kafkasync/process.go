package main

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
)

// processFlags holds the flags that the commands 'kafkasync run' and 'kafkasync stores' share.
type processFlags struct {
	file, override, format string
	level                  slog.Level
}

func (f *processFlags) addFlags(cmd *cobra.Command) {
	addConfigFlag(cmd, &f.file)
	cmd.Flags().StringVar(&f.override, "config-override", "", "if `FILE` exists, read it instead of the --config file; "+
		"the systemd units pass their copy of the config file")
	cmd.Flags().StringVar(&f.format, "log-format", "text", "`FORMAT` of the log: text or json")
	cmd.Flags().TextVar(&f.level, "log-level", slog.LevelInfo, "the minimum `LEVEL` to log: debug, info, warn or error")
}

// childArgs returns the flags for a child process.
func (f *processFlags) childArgs() []string {
	return []string{"-c", f.file, "--config-override", f.override, "--log-format", f.format, "--log-level", f.level.String()}
}

// configPath returns the --config-override file if that file exists, and otherwise the -c file.
func (f *processFlags) configPath() string {
	if _, err := os.Stat(f.override); err == nil {
		return f.override
	}
	return f.file
}

// catchSIGHUP relays SIGHUP to a channel, so that it does not kill the process, until stop is
// called.
func catchSIGHUP() (hangups <-chan os.Signal, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	return signals, func() { signal.Stop(signals) }
}

// loadConfig calls config.LoadCopy, but returns early if ctx ends. Loading blocks if the file is a
// pipe without a writer.
func loadConfig(ctx context.Context, path, original string) (*config.Config, error) {
	return readInterruptibly(ctx, func() (*config.Config, error) { return config.LoadCopy(path, original) })
}
