package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func newCheckCmd() *cobra.Command {
	var file, nodeID string
	var asJSON, all bool

	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the config file, the databases, Kafka and this machine",
		Long: `Validates the config file, then checks the databases, Kafka and this machine. The
command fails if it finds an error.

The command changes none of your data, but some tests write or send. It sends an empty
logical message through an existing replication slot. For a store, it creates and deletes
a temporary index, rolls back a write to a Postgres table, sends a dry run to a receiver,
and calls the embedding provider.

In a terminal, errors, warnings and hints come first, each with its fix, and the passed
checks are summarized. With --all, or if the output is piped, every check is listed, and
warnings and errors come last. Tables or topics with the same problem share one finding,
which lists them all with --all. With --json, each has its own.

For /etc/kafkasync/kafkasync.yaml, the command also reads /etc/kafkasync/environment, and
checks that the systemd units have the files and variables that the config file needs.

If the config file lists several nodes, --node selects the node for this machine. Without
it, the command checks everything but that node's data_dir, addresses and certificate.`,
		Example: `  kafkasync check
  kafkasync check -c /etc/kafkasync.yaml --node a
  kafkasync check --json | jq -r '.[] | select(.severity == "error") | .fix'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, err := findConfigFile(cmd, file)
			if err != nil {
				return err
			}
			cfg, err := loadConfig(cmd.Context(), path, path)
			if err != nil {
				return setup.MentionEnvironmentFile(err, path)
			}
			if !cmd.Flags().Changed("node") { // the variable may have come from the environment file
				nodeID = os.Getenv(setup.NodeVariable)
			}
			if err := selectNodeToCheck(cfg, nodeID); err != nil {
				return usageError{err}
			}

			findings, err := setup.CheckFile(cmd.Context(), path, cfg)
			if err != nil {
				return err
			}

			// the findings of an interrupted check are unreliable
			if err := cmd.Context().Err(); err != nil {
				return fmt.Errorf("the check was interrupted: %w", context.Cause(cmd.Context()))
			}

			if !asJSON {
				findings = setup.MergeByCause(findings, !all)
			}
			if !asJSON && !all && isTerminal(cmd.OutOrStdout()) {
				return writeFindingsSummary(cmd.OutOrStdout(), findings)
			}
			return reportFindings(cmd.OutOrStdout(), findings, asJSON)
		},
	}

	addConfigFlagWithDefaultPaths(cmd, &file)
	addNodeFlag(cmd, &nodeID)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array")
	cmd.Flags().BoolVar(&all, "all", false, "list the passed checks in a terminal too, and all tables of each finding")
	return cmd
}

// selectNodeToCheck is cfg.UseNode, except that a cluster needs no node.
func selectNodeToCheck(cfg *config.Config, nodeID string) error {
	if nodeID == "" && len(cfg.Cluster.Nodes) > 1 {
		return cfg.CheckNodes()
	}
	return cfg.UseNode(nodeID)
}

// hint is the severity that is printed for a check that passed but still suggests a change. In JSON
// its severity is ok.
const hint kafkasync.Severity = "hint"

// severityForDisplay returns the severity as it is printed.
func severityForDisplay(f *setup.Finding) kafkasync.Severity {
	if f.Severity == kafkasync.SeverityOK && f.Fix != "" {
		return hint
	}
	return f.Severity
}

// reportFindings prints all findings, and returns errReported if there is an error among them.
// JSON has the errors first, and text has them last.
func reportFindings(w io.Writer, findings []setup.Finding, asJSON bool) error {
	sortFindings(findings, asJSON)
	if asJSON {
		return exitErrorForFindings(findings, writeJSON(w, api.EmptyIfNil(findings)))
	}
	var text strings.Builder
	appendFindings(&text, findings)
	_, err := fmt.Fprintf(w, "%s\n%s\n", &text, formatFindingTotals(findings))
	return exitErrorForFindings(findings, err)
}

// writeFindingsSummary prints the findings for a terminal. Errors come first, and passed checks are
// only counted.
func writeFindingsSummary(w io.Writer, findings []setup.Finding) error {
	sortFindings(findings, true)
	attention := slicesx.WithoutFunc(findings, func(f setup.Finding) bool {
		return severityForDisplay(&f) == kafkasync.SeverityOK
	})

	var text strings.Builder
	if len(attention) > 0 {
		appendFindings(&text, attention)
		text.WriteString("\n")
	}

	_, err := fmt.Fprintf(w, "%s%s ('kafkasync check --all' lists the passed checks)\n", &text, formatFindingTotals(findings))
	return exitErrorForFindings(findings, err)
}

func sortFindings(findings []setup.Finding, errorsFirst bool) {
	levels := []kafkasync.Severity{kafkasync.SeverityOK, hint, kafkasync.SeverityWarning, kafkasync.SeverityError}
	if errorsFirst {
		slices.Reverse(levels)
	}
	slices.SortStableFunc(findings, func(a, b setup.Finding) int {
		return slices.Index(levels, severityForDisplay(&a)) - slices.Index(levels, severityForDisplay(&b))
	})
}

// exitErrorForFindings returns err if it is not nil. Otherwise it returns errReported if any
// finding is an error, so that 'kafkasync check' fails.
func exitErrorForFindings(findings []setup.Finding, err error) error {
	if err == nil && countFindings(findings, kafkasync.SeverityError) > 0 {
		return errReported
	}
	return err
}

func formatFindingTotals(findings []setup.Finding) string {
	return fmt.Sprintf("%s, %s, %d ok",
		human.PluralizeWithoutCommas(countFindings(findings, kafkasync.SeverityError), "error"),
		human.PluralizeWithoutCommas(countFindings(findings, kafkasync.SeverityWarning), "warning"),
		countFindings(findings, kafkasync.SeverityOK))
}

func appendFindings(text *strings.Builder, findings []setup.Finding) {
	rows := make([][]string, len(findings))
	for i, f := range findings {
		said := f.What
		if f.Pipeline != "" {
			said = "pipeline " + f.Pipeline + ": " + said
		}

		// If consecutive findings have the same ID and reason, print the reason only once. Omit a
		// repeated fix too.
		again := i > 0 && findings[i-1].ID == f.ID && findings[i-1].Why == f.Why
		if f.Why != "" && !again {
			said += "\n" + withLabel("why", f.Why)
		}
		if f.Fix != "" && (!again || findings[i-1].Fix != f.Fix) {
			said += "\n" + withLabel("to fix", f.Fix)
		}

		rows[i] = []string{f.ID, string(severityForDisplay(&f)), said}
	}
	appendTable(text, rows)
}

func countFindings(findings []setup.Finding, severity kafkasync.Severity) int {
	n := 0
	for _, f := range findings {
		if f.Severity == severity {
			n++
		}
	}
	return n
}
