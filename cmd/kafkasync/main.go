package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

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
		Short: "Keep a search index or a cache equal to a SQL query",
		Long: `kafkasync keeps a search index, a cache or a reporting table equal to a SQL query on your
Postgres, MySQL or MariaDB database, whoever writes to that database. It reads the WAL or
binlog (change data capture), so it needs no triggers and no change to your application.
It can also publish the id of every changed row to Kafka, for your own consumers.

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
	root.AddCommand(
		newInitCmd(), newCheckCmd(), newRunCmd(), newRunStoresCmd(), newReloadCmd(),
		newStatusCmd(), newEventsCmd(), newAcknowledgeLostMessagesCmd(),
		newStoreCmd(), newPipelineCmd(), newRecoverCmd(), newAdoptCmd(), newPositionCmd(),
		newBackfillCmd(), newDeletesCmd(), newGapCmd(), newTableCmd(), newMemberCmd(),
		newConsumeCmd(), newConsumerCmd(), newDLQCmd(),
		newDemoCmd(), newVersionCmd(), newManPagesCmd(),
	)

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
	cmd.Flags().StringVar(id, name, os.Getenv(setup.NodeVariable),
		"this node's `ID` under cluster.nodes in the config file (default $KAFKASYNC_NODE)")
	cmd.Flags().Lookup(name).DefValue = "" // the help does not show the value of KAFKASYNC_NODE
}
