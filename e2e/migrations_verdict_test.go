package e2e_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// verifyRound compares what each table's migrations have caused with what they had to cause. It
// ends the test after a round with a failure, because later rounds would repeat it.
func (f *migrationFixture) verifyRound() {
	status := f.awaitRepairs()

	var resent, migrations int
	for _, table := range f.tables {
		migrations += len(table.kinds)
		if table.copy.resends() > table.resendsBefore {
			resent++
		}

		f.report(table, f.resendProblem(table, &status), table.resentRowsProblem())
	}
	f.t.Logf("%d migrations have caused resends of %d tables", migrations, resent)

	if len(status.Notices) > 0 {
		f.t.Errorf("got the notices %+v, want repairs instead", status.Notices)
	}
	if !f.t.Failed() {
		f.requireAllIsWell()
	}

	f.backfillStaleTables()
	for _, table := range f.tables {
		rows, err := table.copy.read(f.migrator)
		must(f.t, err)

		if diff := table.copy.diff(rows); diff != "" {
			f.report(table, "got a stale consumer, want it equal to the table: "+diff)
		}
	}

	if f.t.Failed() {
		f.t.FailNow()
	}
	f.beginCounting()
}

func (f *migrationFixture) report(table *migratedTable, problems ...string) {
	problems = slices.DeleteFunc(problems, func(problem string) bool { return problem == "" })
	if len(problems) == 0 {
		return
	}

	var names []string
	for _, kind := range table.kinds {
		names = append(names, kind.name)
	}

	var logged []string
	for _, n := range f.cluster.ran {
		logged = append(logged, linesWith(n.Log(), "table="+f.qualified(table)+" ")...)
	}
	slices.Sort(logged) // each line starts with its timestamp

	f.t.Errorf("seed %d, round %d, %s, after %q: %s\n%s\n%s",
		f.seed, f.round, table.name, names, strings.Join(problems, "; "), table.describe(), strings.Join(logged, "\n"))
}

// expected merges the table's migrations of this round.
func (m *migratedTable) expected() (all migrationKind) {
	for _, kind := range m.kinds {
		all.resend = max(all.resend, kind.resend)
		all.leavesStale = all.leavesStale || kind.leavesStale
	}
	return all
}

func (f *migrationFixture) resendProblem(table *migratedTable, status *migrationStatus) (problem string) {
	got := table.copy.resends() - table.resendsBefore
	want := table.expected().resend

	switch {
	case want == needed && got == 0:
		return "got no resend, want one"
	case want == needless && got > 0 && !f.resendsAll:
		return fmt.Sprintf("got %d needless resends, want none; the repairs' causes are %q",
			got, status.causes(f.qualified(table)))
	}
	return ""
}

func (s *migrationStatus) causes(table string) (causes []string) {
	for _, r := range s.Repairs {
		if r.Table == table {
			causes = append(causes, r.Cause)
		}
	}
	return causes
}

// resentRowsProblem checks that only the rows of new partitions were sent, unless the whole table was.
func (m *migratedTable) resentRowsProblem() (problem string) {
	if m.copy.resends() > m.resendsBefore {
		return ""
	}

	isOfNewPartition := func(key string) bool {
		values := strings.Split(strings.Trim(key, "[]"), ",")
		column := slices.Index(m.key, "part")
		if column < 0 || column >= len(values) {
			return false
		}

		part, err := strconv.Atoi(values[column])
		return err == nil && slices.Contains(m.parts, part) && !slices.Contains(m.partsBefore, part)
	}

	if needless := slices.DeleteFunc(m.copy.resentKeys(), isOfNewPartition); len(needless) > 0 {
		return fmt.Sprintf("got %d rows resent that are in no new partition, such as %s", len(needless), needless[0])
	}
	return ""
}

// requireAllIsWell shows that no migration leaves work for an operator, except to correct the rule
// that names a renamed table.
func (f *migrationFixture) requireAllIsWell() {
	isOutdatedRule := func(c api.Condition) bool { return strings.Contains(c.What, renamedSuffix+", which had that name") }

	eventually(f.t, time.Minute, func() string {
		var status api.Status
		encoded, _, _ := f.cluster.anyNode().command(f.t, "status", "--json")
		if json.Unmarshal([]byte(encoded), &status) == nil && len(status.Conditions) > 0 && slicesx.All(status.Conditions, isOutdatedRule) {
			return ""
		}

		out, errs, _ := f.cluster.anyNode().command(f.t, "status")
		return missingText("the status", out+errs, "All is well")
	})
}

// backfillStaleTables makes up for the repairs that a rule has declined.
func (f *migrationFixture) backfillStaleTables() {
	resends := map[*migratedTable]int{}
	for _, table := range f.tables {
		if table.expected().leavesStale {
			resends[table] = table.copy.resends()
			f.cluster.anyNode().mustRun(f.t, "backfill", "start", f.db.name, "--table", f.qualified(table))
		}
	}

	for table, before := range resends {
		f.awaitResend(table, before)
	}

	f.awaitRepairs()
	f.awaitConsumer()
}
