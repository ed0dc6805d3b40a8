package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/api/client"
	"github.com/kafkasync/kafkasync/internal/database"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

func newCheck() *cobra.Command {
	var file, nodeID string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Test the file, the databases, Kafka and this machine",
		Long: `Reads the file, then looks at the databases, at Kafka and at this machine, and
changes nothing; an index that it makes to try a store, it deletes again. It prints
everything that it found, each with what fixes it, and fails if anything is an error.

With several nodes in the file, --node says which of them this machine is to run.`,
		Example: `  kafkasync check
  kafkasync check -c /etc/kafkasync.yaml --node a
  kafkasync check --json | jq -r '.[] | select(.severity == "error") | .fix'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			path, err := locate(cmd, file)
			if err != nil {
				return err
			}
			cfg, err := config.Load(path)
			if err != nil {
				return err
			}
			if err := cfg.UseNode(nodeID); err != nil {
				return usageError{err}
			}
			findings, err := inspect(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			if err := cmd.Context().Err(); err != nil { // findings after an interruption mean nothing
				return fmt.Errorf("checking: interrupted: %w", context.Cause(cmd.Context()))
			}
			return reportFindings(cmd.OutOrStdout(), findings, asJSON)
		},
	}
	addFoundConfigFlag(cmd, &file)
	addNodeFlag(cmd, &nodeID)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array")
	return cmd
}

// finding is a Finding and the pipeline that it is about; "" if it is about all.
type finding struct {
	kafkasync.Finding

	Pipeline string `json:"pipeline,omitempty"`
}

// hint is the level of a finding that is ok and has a fix all the same. JSON has only its severity.
const hint kafkasync.Severity = "hint"

// level returns the severity as it is printed.
func (f *finding) level() kafkasync.Severity {
	if f.Severity == kafkasync.SeverityOK && f.Fix != "" {
		return hint
	}
	return f.Severity
}

// reportFindings prints the findings, errors first, and returns errReported if there is an error among them.
func reportFindings(w io.Writer, findings []finding, asJSON bool) error {
	levels := []kafkasync.Severity{kafkasync.SeverityError, kafkasync.SeverityWarning, hint, kafkasync.SeverityOK}
	slices.SortStableFunc(findings, func(a, b finding) int {
		return slices.Index(levels, a.level()) - slices.Index(levels, b.level())
	})
	var err error
	if asJSON {
		err = writeJSON(w, append([]finding{}, findings...)) // never null
	} else {
		err = writeFindings(w, findings)
	}
	if err == nil && tally(findings, kafkasync.SeverityError) > 0 {
		err = errReported
	}
	return err
}

func writeFindings(w io.Writer, findings []finding) error {
	var text strings.Builder
	appendFindings(&text, findings)
	fmt.Fprintf(&text, "\n%s, %s, %d ok\n", count(tally(findings, kafkasync.SeverityError), "error"),
		count(tally(findings, kafkasync.SeverityWarning), "warning"), tally(findings, kafkasync.SeverityOK))
	_, err := io.WriteString(w, text.String())
	return err
}

func appendFindings(text *strings.Builder, findings []finding) {
	rows := make([][]string, len(findings))
	for i, f := range findings {
		said := f.What
		if f.Pipeline != "" {
			said = "pipeline " + f.Pipeline + ": " + said
		}
		// If many tables have the same problem, only the first finding gives the reason, and the fix if that is the same.
		again := i > 0 && findings[i-1].ID == f.ID && findings[i-1].Why == f.Why
		if f.Why != "" && !again {
			said += "\n" + labelled("why", f.Why)
		}
		if f.Fix != "" && (!again || findings[i-1].Fix != f.Fix) {
			said += "\n" + labelled("to fix", f.Fix)
		}
		rows[i] = []string{f.ID, string(f.level()), said}
	}
	appendTable(text, rows)
}

func tally(findings []finding, severity kafkasync.Severity) int {
	n := 0
	for _, f := range findings {
		if f.Severity == severity {
			n++
		}
	}
	return n
}

// inspect checks everything that the file names.
func inspect(ctx context.Context, cfg *config.Config) ([]finding, error) {
	var findings []finding
	machine, answers := checkMachine(ctx, cfg)
	for _, f := range machine {
		findings = append(findings, finding{Finding: f})
	}
	running := &api.Status{}
	if answers {
		if status, err := statusOf(ctx, cfg.HTTP); err == nil { // else the check of the checkpoint reports the error
			running = status
		}
	}
	others := sync.OnceValues(func() (*api.Status, error) { return statusOfOthers(ctx, cfg) })
	wanted := topics{at: map[string]int{}, pipelines: database.PipelineNames(cfg)}
	for _, p := range cfg.Pipelines {
		router, err := route.New(p.Name, p.Rules, p.Encoding)
		if err != nil {
			return nil, fmt.Errorf("reading the rules of pipeline %s: %w", p.Name, err)
		}
		seen := &tableRecorder{Router: router}
		var opts database.CheckOptions
		if answers {
			opts.Checkpoint = checkpointOf(cfg.HTTP, p.Name)
		}
		for _, f := range slotInData(database.Check(ctx, cfg, p, seen, opts), p, cfg.DataDir, others) {
			findings = append(findings, finding{f, p.Name})
		}
		for _, f := range database.CheckSchemas(ctx, cfg, p, router, seen.tables) {
			findings = append(findings, finding{f, p.Name})
		}
		findings = append(findings, missing(running, p.Name)...)
		found, err := router.Topics(seen.tables)
		for _, problem := range separate(err) {
			findings = append(findings, finding{kafkasync.FindingOf("K02", problem), p.Name})
		}
		wanted.add(p.Name, found)
	}
	for _, f := range append(wanted.shared(), kafka.Check(ctx, cfg.Kafka, wanted.all)...) {
		findings = append(findings, finding{Finding: f})
	}
	return append(findings, checkStores(ctx, cfg)...), nil
}

// statusOf asks the node at the file's address for its status.
func statusOf(ctx context.Context, cfg config.HTTP) (*api.Status, error) {
	node, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	a, err := node.Status(ctx)
	if err != nil {
		return nil, err
	}
	return &a.Status, nil
}

// checkpointOf returns a function that asks the node at the file's address for the position of a pipeline.
func checkpointOf(cfg config.HTTP, pipeline string) func(context.Context) (source.Position, error) {
	return func(ctx context.Context) (source.Position, error) {
		node, err := client.New(cfg)
		if err != nil {
			return "", err
		}
		status, err := node.LeaderStatus(ctx) // the position that another node knows may be older than the confirmed one
		if err != nil {
			return "", err
		}
		p, err := pipelineNamed(status, pipeline)
		if err != nil {
			return "", fmt.Errorf("the running node was started with another file: %w", err)
		}
		return source.Position(p.Position), nil
	}
}

// tableRecorder is a Router that records the captured tables of the database, because only they tell which
// topics a rule such as public.* needs.
type tableRecorder struct {
	*route.Router

	tables []string
}

// Captures reports whether changes of the table are wanted.
func (w *tableRecorder) Captures(table string) bool {
	captured := w.Router.Captures(table)
	if captured {
		w.tables = append(w.tables, table)
	}
	return captured
}

// separate returns the errors that were joined.
func separate(err error) []error {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error }) // this very error, not one that it wraps
	if !ok {
		return []error{err}
	}
	return joined.Unwrap()
}
