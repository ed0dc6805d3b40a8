// Command kafkasync is a change data capture connector. It reads the Postgres WAL or the MySQL or
// MariaDB binlog, publishes the id of every changed row to Kafka, and keeps stores in sync with SQL
// queries.
//
// The exit status is 0 for success, 1 for failure and 2 for a usage error. An error is printed
// once. This package only parses flags, queries nodes and prints results.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/setup"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // the first signal starts a graceful shutdown, a second one kills
	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// The exit status of the process.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
)

// run executes one command line and returns the exit status. Errors are printed here, once, and
// nowhere else.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	stdout, stderr = controlCharEscaper{stdout}, controlCharEscaper{stderr}
	root := newRootCmd(stdout, stderr) //nolint:contextcheck // cobra hands the context to each command
	root.SetArgs(args)
	if len(args) == 0 {
		root.SetOut(stderr)
		printError(stderr, cmp.Or(root.Help(), errors.New("missing command")))
		return exitUsage
	}
	// Cobra returns usage errors, such as an unknown command or flag or a missing argument, before
	// it calls PersistentPreRun.
	understood := false
	root.PersistentPreRun = func(*cobra.Command, []string) { understood = true }

	cmd, err := root.ExecuteContextC(ctx)
	stderr = root.ErrOrStderr() // see openLog
	defer flushLog(root)

	var usage usageError
	switch {
	case err == nil:
		return exitOK
	case errors.Is(err, errReported):
		return exitFailure
	case !understood || errors.As(err, &usage) || errors.As(err, new(setup.UsageError)):
		printError(stderr, fmt.Errorf("%w\nrun '%s --help' for usage", err, cmd.CommandPath()))
		return exitUsage
	default:
		printError(stderr, err)
		return exitFailure
	}
}

// newRootCmd returns the command tree. It sets stdout and stderr before it adds the subcommands,
// because cobra's completion command captures its writer when it is created.
func newRootCmd(stdout, stderr io.Writer) *cobra.Command {
	root := &cobra.Command{
		Use:   "kafkasync",
		Short: "Change data capture for Postgres, MySQL and MariaDB",
		Long: `kafkasync is a change data capture (CDC) connector. It reads the Postgres WAL or the
MySQL or MariaDB binlog and publishes the id of every changed row to Kafka, to keep
search indexes, caches and other stores in sync. It captures changes from any writer: an
ORM, a bulk statement, a trigger, another service.

All settings are in one config file, which 'kafkasync init' writes.`,
		Example: `  kafkasync init                  write kafkasync.yaml
  kafkasync check                 check the config file and the servers
  kafkasync run                   run a node
  kafkasync status                show health and lag
  kafkasync consume products      print the messages`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetOut(stdout)
	root.SetErr(stderr)
	root.AddCommand(newRunCmd(), newRunStoresCmd(), newStoreCmd(), newCheckCmd(), newStatusCmd(), newConsumeCmd(), newRecoverCmd(), newPositionCmd(), newBackfillCmd(), newGapCmd(), newTableCmd(), newPipelineCmd(), newConsumerCmd(), newDLQCmd(), newMemberCmd(),
		newAcknowledgeLostMessagesCmd(), newReloadCmd(), newEventsCmd(), newDemoCmd(), newVersionCmd(), newInitCmd(), newManPagesCmd())
	addVersionFlag(root)
	root.SetHelpCommand(newHelpCmd())
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" { // by default it would print its help and succeed
			cmd.RunE = func(*cobra.Command, []string) error {
				return usageErrorf("missing shell name: specify bash, fish, powershell or zsh")
			}
		}
	}
	return root
}

// newHelpCmd replaces cobra's help command, which succeeds even for an unknown command.
func newHelpCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Help about any command",
		RunE: func(cmd *cobra.Command, args []string) error {
			about, _, err := cmd.Root().Find(args)
			if err != nil {
				return usageError{err}
			}
			about.InitDefaultHelpFlag()
			return about.Help()
		},
	}
}

// addNodeFlag adds --node, which selects a node from the config file.
func addNodeFlag(cmd *cobra.Command, id *string) {
	const name = "node"
	cmd.Flags().StringVar(id, name, os.Getenv("KAFKASYNC_NODE"), "this node's `ID` under cluster.nodes in the config file (default $KAFKASYNC_NODE)")
	cmd.Flags().Lookup(name).DefValue = "" // the help does not show the value of KAFKASYNC_NODE
}

// buildInfo describes this program and how it was built.
type buildInfo struct {
	// Version is the Go module's version; "devel" if it was not built from a release.
	Version    string `json:"version"`
	Revision   string `json:"revision,omitempty"` // the commit; absent if it is not known
	Modified   bool   `json:"modified"`           // whether files differed from the commit
	Go         string `json:"go"`
	Platform   string `json:"platform"`
	Librdkafka string `json:"librdkafka"`
}

func newVersionCmd() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the versions of kafkasync, Go and librdkafka",
		Example: `  kafkasync version
  kafkasync version --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if asJSON {
				return writeJSON(cmd.OutOrStdout(), readBuildInfo())
			}
			return writeBuildInfo(cmd.OutOrStdout(), readBuildInfo())
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object")
	return cmd
}

// addVersionFlag adds --version and -v, which print the same as 'kafkasync version'.
func addVersionFlag(root *cobra.Command) {
	var text strings.Builder
	_ = writeBuildInfo(&text, readBuildInfo()) // writing to a strings.Builder cannot fail
	root.Version = readBuildInfo().Version
	root.SetVersionTemplate(text.String())
	root.Flags().BoolP("version", "v", false, "print the version")
}

// release is the version, set by the linker: -ldflags "-X main.release=v0.7.0". The image is built
// without the Git tag from which Go would derive it.
var release string //nolint:gochecknoglobals // the linker can set nothing else

func readBuildInfo() buildInfo {
	_, librdkafka := ck.LibraryVersion()
	b := buildInfo{Version: cmp.Or(release, "devel"), Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH, Librdkafka: librdkafka}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	b.Version = cmp.Or(release, strings.Trim(info.Main.Version, "()"), b.Version)
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

func writeBuildInfo(w io.Writer, b buildInfo) error {
	revision := cmp.Or(b.Revision, "unknown")
	if b.Modified {
		revision += ", with uncommitted changes"
	}
	return writeTable(w, [][]string{
		{"kafkasync", b.Version}, {"revision", revision}, {"go", b.Go + " " + b.Platform}, {"librdkafka", b.Librdkafka},
	})
}
