package gtid_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// queryRow returns the columns of a query's only row.
func queryRow(t *testing.T, m *devstack.MySQL, sql string) []string {
	t.Helper()
	rows, err := m.Query(t.Context(), "", sql)
	if err != nil {
		t.Fatal(err)
	}
	if len(rows) != 1 {
		t.Fatalf("%s: got %d rows, want 1", sql, len(rows))
	}
	return rows[0]
}

func TestGTIDSet_IsFormattedLikeMySQLFormatsIt(t *testing.T) {
	tier.Set(t, tier.Integration)
	m := devtest.MySQL(t)
	for text, want := range written {
		got := queryRow(t, m, "SELECT GTID_SUBTRACT('"+text+"', '')")[0]
		if strings.ReplaceAll(got, "\n", "") != want {
			t.Errorf("%q: got %q from the server, want %q", text, got, want)
		}
		if s := mustParseSet(t, got); s.String() != want {
			t.Errorf("parsing the server's %q: got %q, want %q", got, s, want)
		}
	}
}

func TestSet_ArithmeticMatchesServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	m := devtest.MySQL(t)

	random := tier.Random(t)
	drawSet := func() gtid.Set {
		var s gtid.Set
		for range random.IntN(40) {
			id := gtid.ID{
				Source: gtid.UUID{15: byte(random.IntN(2))},
				Tag:    []string{"", "", "blue"}[random.IntN(3)],
				Number: random.Int64N(30) + 1,
			}
			s.Add(id)
		}
		return s
	}

	for range 100 {
		s, other := drawSet(), drawSet()
		const sql = "SELECT GTID_SUBTRACT('%s', '%s'), GTID_SUBSET('%[2]s', '%[1]s'), GTID_SUBTRACT('%[1]s,%[2]s', '')"
		got := queryRow(t, m, fmt.Sprintf(sql, s, other))

		if want := s.Minus(other).String(); strings.ReplaceAll(got[0], "\n", "") != want {
			t.Errorf("%s minus %s: got %q from the server, want %q", s, other, got[0], want)
		}
		if want := s.Contains(other); (got[1] == "1") != want {
			t.Errorf("%s contains %s: got %s from the server, want %v", s, other, got[1], want)
		}
		if s.Empty() || other.Empty() {
			continue // a comma with nothing beside it
		}
		if want := s.Union(other).String(); strings.ReplaceAll(got[2], "\n", "") != want {
			t.Errorf("%s and %s: got %q from the server, want %q", s, other, got[2], want)
		}
	}
}

// The GTIDs in the binlog add up to gtid_executed. A go-mysql reader that starts there receives the
// next transaction first.
func TestGTIDSet_MatchesServerAfterReadingBinlog(t *testing.T) {
	tier.Set(t, tier.Integration)
	m := devtest.MySQL(t)
	db := devtest.DatabaseOnMySQL(t, m)
	executed := func() gtid.Set { return mustParseSet(t, queryRow(t, m, "SELECT @@global.gtid_executed")[0]) }

	from := executed()
	execAll(t, m, db, "CREATE TABLE t (n INT PRIMARY KEY)", "INSERT INTO t VALUES (1)",
		"SET gtid_next = 'AUTOMATIC:Blue'; INSERT INTO t VALUES (2); INSERT INTO t VALUES (3)",
		"SET gtid_next = '"+a+":77'; INSERT INTO t VALUES (4)")
	end := executed()
	if got, want := end.Minus(from).Count(), int64(5); got != want {
		t.Errorf("got %d transactions in %s, want %d", got, end.Minus(from), want)
	}

	at := from.Clone()
	readBinlog(t, m, from.String(), func(event replication.Event) bool {
		switch e := event.(type) {
		case *replication.GTIDEvent:
			at.Add(gtid.ID{Source: gtid.UUID(e.SID), Number: e.GNO})
		case *replication.GtidTaggedLogEvent:
			at.Add(gtid.ID{Source: gtid.UUID(e.SID), Tag: e.Tag.String(), Number: e.GNO})
		}
		return at.String() == end.String()
	})

	execAll(t, m, db, "SET gtid_next = 'AUTOMATIC:Blue'; INSERT INTO t VALUES (5)")
	want := executed().Minus(end).String()
	var got gtid.Set
	readBinlog(t, m, end.String(), func(event replication.Event) bool {
		if e, ok := event.(*replication.GtidTaggedLogEvent); ok {
			got.Add(gtid.ID{Source: gtid.UUID(e.SID), Tag: e.Tag.String(), Number: e.GNO})
		}
		_, other := event.(*replication.GTIDEvent)
		return other || !got.Empty()
	})
	if got.String() != want {
		t.Errorf("after %s: got %q, want %q", end, got, want)
	}
}

func TestMariaPosition_MatchesServerAfterReadingBinlog(t *testing.T) {
	tier.Set(t, tier.Integration)
	m := devtest.MariaDB(t)
	db := devtest.DatabaseOnMySQL(t, m)

	position := func() gtid.MariaPosition {
		return mustParsePosition(t, queryRow(t, m, "SELECT @@global.gtid_binlog_pos")[0])
	}
	from := position()
	execAll(t, m, db, "CREATE TABLE t (n INT PRIMARY KEY)", "INSERT INTO t VALUES (1)",
		"SET gtid_domain_id = 10; INSERT INTO t VALUES (2)", "SET gtid_domain_id = 2; INSERT INTO t VALUES (3)",
		"SET server_id = 7; INSERT INTO t VALUES (4)")
	end := position()

	at := from.Clone()
	readBinlog(t, m, from.String(), func(event replication.Event) bool {
		if e, ok := event.(*replication.MariadbGTIDEvent); ok {
			at.Add(gtid.MariaID{Domain: e.GTID.DomainID, Server: e.GTID.ServerID, Sequence: e.GTID.SequenceNumber})
		}
		return at.String() == end.String()
	})

	history, err := gtid.ParseMariaHistory(queryRow(t, m, "SELECT @@global.gtid_binlog_state")[0])
	if err != nil {
		t.Fatal(err)
	}
	if lacks := history.UnknownGTIDs(end); lacks != nil || !end.Reached(from) || from.Reached(end) {
		t.Errorf("from %s to %s: got the unknown GTIDs %v, want none, and a later position", from, end, lacks)
	}
}

func execAll(t *testing.T, m *devstack.MySQL, db string, sql ...string) {
	t.Helper()
	for _, text := range sql {
		if err := m.Exec(t.Context(), db, text); err != nil {
			t.Fatal(err)
		}
	}
}

// readBinlog passes binlog events from a position to done, until done returns true.
func readBinlog(t *testing.T, m *devstack.MySQL, from string, done func(replication.Event) bool) {
	t.Helper()
	host, port, _ := strings.Cut(m.Addr(), ":")
	cfg := replication.BinlogSyncerConfig{
		ServerID:         7400,
		Flavor:           m.Flavour(),
		Host:             host,
		User:             "root",
		DisableRetrySync: true,
		Logger:           nil,
	}
	if _, err := fmt.Sscan(port, &cfg.Port); err != nil {
		t.Fatal(err)
	}
	syncer := replication.NewBinlogSyncer(cfg)
	defer syncer.Close()

	start, err := mysql.ParseGTIDSet(m.Flavour(), from)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := syncer.StartSyncGTID(start)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		event, err := stream.GetEvent(ctx)
		if err != nil {
			t.Fatalf("from %q: %v", from, err)
		}
		if done(event.Event) {
			return
		}
	}
}
