package migrate

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// oldBackfill is a backfill of any format. Up to format 12, it had a reason and no kind.
type oldBackfill struct {
	backfill.Backfill

	Why       string `json:"why"`
	Automatic bool   `json:"automatic"`
}

// kind returns the stored kind, or the one that follows from the other fields. The load of a store
// becomes a Rebuild, whose sweep is the better guarded one.
func (b *oldBackfill) kind() backfill.Kind {
	switch {
	case b.Kind != "":
		return b.Kind
	case b.Why == "gap" && b.State == backfill.Done:
		return backfill.Summary
	case b.Why == "gap":
		return backfill.Repair
	case b.Why == "refresh":
		return backfill.Refresh
	case !b.Partitions.IsZero():
		return backfill.Partitions
	case b.Why == "touch" && b.Where == "":
		return backfill.TouchAll
	case b.Why == "touch":
		return backfill.Touch
	case b.Automatic:
		return backfill.AutoRebuild
	}
	return backfill.KindOfOrder(b.Where, b.IDs, b.For)
}

// addKind sets the fields that came with format 13. counts is the result of lastBackfillRows.
func (b *oldBackfill) addKind(counts map[string]int64) (changed bool) {
	if b.Kind != "" {
		return false
	}

	b.Kind = b.kind()
	b.Withheld = b.State != backfill.Done && strings.HasPrefix(b.Error, b.Table+" has shrunk from ")
	if b.Since != 0 {
		b.CountAtStart = counts[b.Table]
	}
	return true
}

// lastBackfillRows returns the rows of each table's last complete backfill, with which the delete
// guard has compared up to format 12.
func lastBackfillRows(p *state.Pipeline) map[string]int64 {
	rows := map[string]int64{}
	ended := map[string]time.Time{}

	for _, stored := range p.Backfills {
		var b oldBackfill
		if json.Unmarshal([]byte(stored.Data), &b) != nil {
			continue
		}

		b.Kind = b.kind()
		if b.HasResentTable() && !b.Ended.Before(ended[b.Table]) {
			rows[b.Table], ended[b.Table] = b.Rows, b.Ended
		}
	}
	return rows
}

// planRowCounts starts each table's count at its last backfill. The counts are not measured, so the
// pipeline replaces them with the catalog's estimates, unless a table has missed changes.
func planRowCounts(s *state.State) (commands []state.Command) {
	for _, p := range new(state.Lister).Pipelines(s) {
		counts := map[string]source.RowCount{}
		for table, rows := range lastBackfillRows(&p) {
			if rows > 0 && state.RowCountsBucket(p.Name).Get(s, table) == (source.RowCount{}) {
				counts[table] = source.RowCount{Rows: rows}
			}
		}

		if len(counts) > 0 {
			commands = append(commands, state.SetRowCounts{Pipeline: p.Name, Epoch: p.Epoch, Counts: counts})
		}
	}
	return commands
}
