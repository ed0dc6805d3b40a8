package state

import (
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// RowCountsBucket holds the row counts of a pipeline, by table. Each pipeline has its own bucket,
// so that a write costs the same however many tables there are.
func RowCountsBucket(pipeline string) Bucket[source.RowCount] {
	return Bucket[source.RowCount]{
		name: "rows/" + pipeline,
		encode: func(count source.RowCount) string {
			if count == (source.RowCount{}) {
				return ""
			}
			return string(appendRowCount(nil, count))
		},
		decode: func(encoded string) source.RowCount { return readRowCount(&codec.Reader{Rest: []byte(encoded)}) },
	}
}

// SetRowCounts is the command that replaces the row counts of some tables, even frozen ones.
type SetRowCounts struct {
	Pipeline string
	Epoch    uint64
	Counts   map[string]source.RowCount
}

func (SetRowCounts) commandKind() kind { return kindSetRowCounts }

func (c SetRowCounts) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.Pipeline)
	b = codec.PutUint(b, c.Epoch)
	return codec.PutMap(b, c.Counts, appendRowCount)
}

func (r *commandReader) readSetRowCounts() SetRowCounts {
	return SetRowCounts{
		Pipeline: r.Text(),
		Epoch:    r.Uint(),
		Counts:   codec.Map(&r.Reader, func() source.RowCount { return readRowCount(&r.Reader) }),
	}
}

func (s *State) applySetRowCounts(c SetRowCounts) (PipelineState, error) {
	r, err := s.pipelineIfEpochIsCurrent(c.Pipeline, c.Epoch)
	if err != nil {
		return r, err
	}

	for table, count := range c.Counts {
		s.setRowCount(c.Pipeline, table, count)
	}
	return r, nil
}

// applyCommit moves a checkpoint, and with it the row counts that are not frozen.
func (s *State) applyCommit(c Commit) (PipelineState, error) {
	r, err := s.updatePipeline(c.Pipeline, c.Epoch, c.applyTo)
	if err != nil || len(c.Rows) == 0 {
		return r, err
	}

	for table := range r.tablesWithoutMissedChanges(c.Rows) {
		count := RowCountsBucket(c.Pipeline).Get(s, table)
		count.Rows = c.Rows[table]
		if count.Rows < 0 { // the log has deleted rows that it never inserted
			count = source.RowCount{}
		}
		s.setRowCount(c.Pipeline, table, count)
	}
	return r, nil
}

// tablesWithoutMissedChanges returns those of some tables whose count follows the log. Missed
// changes freeze a count: the inserts after them may restore rows that it has already.
func (s *PipelineState) tablesWithoutMissedChanges(among map[string]int64) map[string]bool {
	tables := make(map[string]bool, len(among))
	for _, c := range s.Covered {
		if _, ok := among[c.Table]; ok && (c.Until == "" || c.IsFormerName()) {
			tables[c.Table] = true
		}
	}

	for _, g := range s.gaps {
		isClosed := s.edits != nil && s.edits.closed[g]
		if g.MayHaveLostRows() && !isClosed {
			delete(tables, g.Table)
		}
	}
	return tables
}

// updateCapturedTables is updatePipeline for a command that may remove tables, which then lose
// their row counts. A dropped table keeps its count as long as its entry.
func (s *State) updateCapturedTables(pipeline string, epoch uint64, change func(*PipelineState) error) (PipelineState, error) {
	r, err := s.updatePipeline(pipeline, epoch, change)
	counted := s.buckets[RowCountsBucket(pipeline).name]
	if err != nil || len(counted) == 0 {
		return r, err
	}

	listed := slicesx.Set(source.TablesOf(r.Covered))
	for table := range counted {
		if !listed[table] {
			s.setRowCount(pipeline, table, source.RowCount{})
		}
	}
	return r, nil
}

func (s *State) setRowCount(pipeline, table string, count source.RowCount) {
	put := RowCountsBucket(pipeline).Put(table, count)
	s.put(put.Bucket, put.Key, put.Value)
}

func appendRowCount(b []byte, count source.RowCount) []byte {
	return codec.PutBool(codec.PutInt(b, count.Rows), count.Measured)
}

func readRowCount(r *codec.Reader) source.RowCount {
	return source.RowCount{Rows: r.Int(), Measured: r.Bool()}
}
