package mysql_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/cascade/cascadetest"
)

// mirror is a consumer that trusts the values of each change, and never asks the database.
type mirror struct {
	rows map[string]string // by table and key
	// held are the versions that it has been given, and has not seen end. A touch or a store would
	// keep whatever it has derived from such a version.
	held    map[string]bool
	history map[string][]string // by table and key, for a failure's message
	misread string              // a change that cannot be right, or ""
}

func newMirror() *mirror {
	return &mirror{rows: map[string]string{}, held: map[string]bool{}, history: map[string][]string{}}
}

// reset is a resend and its sweep.
func (m *mirror) reset(rows map[string]string) {
	*m = *newMirror()
	m.rows = rows
	m.held = slicesx.Set(slices.Collect(maps.Values(rows)))
}

// diff returns how the mirror differs from some rows, or "".
func (m *mirror) diff(rows map[string]string) string {
	if m.misread != "" {
		return "got " + m.misread
	}

	want := slicesx.Set(slices.Collect(maps.Values(rows)))
	for name, got := range map[string]map[string]bool{"rows": slicesx.Set(slices.Collect(maps.Values(m.rows))), "versions": m.held} {
		if extra, lacking := onlyIn(got, want), onlyIn(want, got); len(extra)+len(lacking) > 0 {
			return fmt.Sprintf("got %s with %v and without %v, want those of the database\n%s",
				name, extra, lacking, m.historyOf(append(extra, lacking...)[0]))
		}
	}
	return ""
}

func (m *mirror) apply(table cascadetest.Table, c *source.Change) {
	describe := func(row []source.Value) (key, whole string) {
		values := slicesx.Map(row, func(v source.Value) string { return string(v.Bytes) })
		return describeRow(table, values)
	}

	if c.Old != nil {
		key, whole := describe(c.Old)
		delete(m.rows, key)
		delete(m.held, whole)
		m.history[key] = append(m.history[key], c.Place+" ends "+whole)
	}
	if c.New != nil {
		key, whole := describe(c.New)
		m.rows[key] = whole
		m.held[whole] = true
		m.history[key] = append(m.history[key], c.Place+" makes "+whole)
	}
}

// historyOf returns the last changes of the key that a row has.
func (m *mirror) historyOf(whole string) string {
	for key, history := range m.history {
		if strings.HasPrefix(whole, strings.TrimSuffix(key, "]")) {
			return strings.Join(history[max(0, len(history)-10):], "\n")
		}
	}
	return ""
}

func describeRow(table cascadetest.Table, values []string) (key, whole string) {
	return fmt.Sprintf("%s %q", table.Name, values[:table.KeyColumns]), fmt.Sprintf("%s %q", table.Name, values)
}

// workloadSelector publishes all columns of the workload's tables, by their primary keys.
type workloadSelector struct{ columns }

func (workloadSelector) Key(_ string, primaryKey []string) []string { return primaryKey }

func (workloadSelector) IdentifyingColumns(_ string, key []string) []string { return key }

// Not parallel, because the workload has XA transactions, and the servers are shared. If another
// test's stream began between an XA PREPARE and its XA COMMIT, that stream would rightly get a gap.
func TestCascades_RandomWorkloadEndsEqualWithoutGap(t *testing.T) {
	tier.Set(t, tier.Integration)

	t.Run("MariaDB", func(t *testing.T) { wantWorkloadFollowed(t, devtest.MariaDB(t), true) })
	t.Run("MySQL", func(t *testing.T) {
		db := newDatabase(t, devtest.MySQL(t))
		if devstack.UsesDefaultSettings() {
			db.run(t, strings.Split(devstack.EnableGTIDsSQL, "; ")...)
		}
		wantWorkloadFollowed(t, db.server, !db.logsCascades(t))
	})
}

func TestCascades_RandomWorkloadEndsEqualWithNativeForeignKeys(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	// Without column names in the binlog, which is the server's default.
	wantWorkloadFollowed(t, startNativeMySQL(t, "binlog_row_metadata", "MINIMAL"), true)
}

func wantWorkloadFollowed(t *testing.T, server *devstack.MySQL, unlogged bool) {
	t.Helper()
	seed := tier.Seed(t)
	db := newDatabase(t, server, append(cascadetest.Schema(), "CREATE TABLE done (id int PRIMARY KEY)")...)

	wanted := columns{"done": nil}
	tables := map[string]cascadetest.Table{}
	for _, table := range cascadetest.Tables() {
		wanted[table.Name] = table.Columns
		tables[db.prefix()+table.Name] = table
	}

	s := db.newCascadeSource(t, workloadSelector{db.selector(wanted)})
	p := db.startStreamOf(t, s)
	m := newMirror()

	// With concurrent writers, MySQL 9.7 sometimes logs the cascades of a statement that has had no
	// effect. That misleads this mirror, but no consumer that loads the rows.
	writers := 4
	if !unlogged {
		writers = 1
	}

	// Later writes would heal a fault, so compare several times.
	for part := range 6 {
		written := make(chan error, 1)
		go func() { written <- db.writeWorkload(t.Context(), seed*100+uint64(part), writers, part) }()

		p.readUntilDone(t, func(c *source.Change) { m.apply(tables[c.Table.Name], c) })
		if err := <-written; err != nil {
			t.Fatal(err)
		}

		if diff := m.diff(db.rowsOf(t, cascadetest.Tables()...)); diff != "" {
			t.Fatalf("seed %d, part %d: %s\ngaps: %v", seed, part, diff, p.memory.Gaps())
		}
	}

	status, _ := s.Cascades()
	t.Logf("%+v", status)
	if gaps := p.memory.Gaps(); len(gaps) > 0 || status.Missed > 0 {
		t.Errorf("got %d missed cascades and the gaps %v, want none", status.Missed, gaps)
	}
	if unlogged && status.Followed < 200 {
		t.Errorf("got %d followed cascades, want at least 200", status.Followed)
	}
	if !unlogged && (status.Followed > 0 || status.Views > 0) {
		t.Errorf("got %+v on a server that logs cascades, want no view and no lookup", status)
	}
}

func onlyIn(a, b map[string]bool) []string {
	return slicesx.Filter(slices.Sorted(maps.Keys(a)), func(row string) bool { return !b[row] })
}

// writeWorkload runs concurrent writers, and then inserts a row into the table done.
func (db *database) writeWorkload(ctx context.Context, seed uint64, count, part int) error {
	errs := make([]error, count)
	var writers sync.WaitGroup
	for i := range errs {
		writers.Go(func() { errs[i] = db.write(ctx, cascadetest.NewWriter(seed, i), 80) })
	}
	writers.Wait()

	return errors.Join(append(errs, db.server.Exec(ctx, db.name, fmt.Sprintf("INSERT INTO done VALUES (%d)", part)))...)
}

func (db *database) write(ctx context.Context, w *cascadetest.Writer, transactions int) error {
	conn, err := db.server.Connect(ctx, db.name)
	if err != nil {
		return err
	}
	defer conn.Close()

	for range transactions {
		if err := runWorkload(conn, w.Transaction()); err != nil {
			return err
		}
	}
	return nil
}

// runWorkload ignores the errors that belong to the workload.
func runWorkload(conn *client.Conn, statements []string) error {
	for _, sql := range statements {
		_, err := conn.Execute(sql)
		refusal, ok := errors.AsType[*gomysql.MyError](err)
		if err != nil && (!ok || !cascadetest.IsExpected(refusal.Code)) {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// readUntilDone passes on the changes, until the position is past a change of the table done.
func (r *streamReader) readUntilDone(t *testing.T, each func(*source.Change)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	var b source.Batch
	for done := ""; done == "" || b.Pos == "" || isAhead(t, done, b.Pos); {
		if err := r.stream.Next(ctx, &b); err != nil {
			t.Fatal(err)
		}

		for i := range b.Changes {
			if c := &b.Changes[i]; c.Table.Name == r.prefix+"done" {
				done = c.Place
			} else {
				each(c)
			}
		}
		for _, a := range b.Altered {
			if a.DroppedSchema == "" { // other tests drop their databases on the same server
				r.altered = append(r.altered, a)
			}
		}
	}
	r.pos = b.Pos
}

// rowsOf returns the rows of some tables, as mirror.rows holds them.
func (db *database) rowsOf(t *testing.T, tables ...cascadetest.Table) map[string]string {
	t.Helper()
	found := map[string]string{}

	for _, table := range tables {
		result, err := db.conn.Execute("SELECT " + strings.Join(table.Columns, ", ") + " FROM " + table.Name)
		if err != nil {
			t.Fatal(err)
		}

		for i := range result.RowNumber() {
			values := make([]string, len(table.Columns))
			for j := range values {
				values[j], _ = result.GetString(i, j)
			}
			key, whole := describeRow(table, values)
			found[key] = whole
		}
	}
	return found
}
