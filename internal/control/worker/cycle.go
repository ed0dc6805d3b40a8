package worker

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
)

// diagnoseFeedbackLoop returns an error finding if the store's query reads the store's own
// target, directly or through the targets of other stores. trace lists the tables that the query
// reads.
func (s *Store) diagnoseFeedbackLoop(ctx context.Context, trace *source.Trace) ([]kafkasync.Finding, error) {
	path, err := s.findStoreDependencyChain(ctx, s.Name, trace, map[string]bool{})
	if path == nil {
		return nil, err
	}

	return []kafkasync.Finding{finding.Error(finding.StoreTarget,
		"the store depends on its own target: its query reads "+strings.Join(path, ", whose query reads "),
		"the store is blocked, because each write could cause another write",
		"set the store's postgres.table to a table that the query does not depend on, or remove the table from a query")}, nil
}

// findStoreDependencyChain searches for a chain of stores that leads from s to the store named
// goal, in which each store's query reads the table that the next store writes. It returns a
// description of each link, or nil if there is no such chain. It does not follow a store whose
// query is at fault, because that store reports the error itself.
func (s *Store) findStoreDependencyChain(
	ctx context.Context, goal string, trace *source.Trace, visited map[string]bool,
) ([]string, error) {
	for key := range s.set.open.Range {
		writer, _ := key.(*Store)
		written := append(writer.ChunkTablesIn(&s.pipeline), writer.TargetTableIn(&s.pipeline))
		at := slices.IndexFunc(trace.Tables, func(d source.Dependency) bool { return slices.Contains(written, d.Table) })
		if visited[writer.Name] || at < 0 {
			continue
		}

		visited[writer.Name] = true
		step := []string{trace.Tables[at].Table + ", the target of store " + writer.Name}
		if writer.Name == goal {
			return step, nil
		}

		next, err := writer.Loader.AnalyzeDependencies(ctx, writer.SourceQuery())
		if mayPass(err) {
			return nil, fmt.Errorf("analyzing the query of store %s: %w", writer.Name, err)
		} else if err != nil {
			continue
		}

		rest, err := writer.findStoreDependencyChain(ctx, goal, next, visited)
		if err != nil {
			return nil, err
		}
		if rest != nil {
			return append(step, rest...), nil
		}
	}
	return nil, nil
}
