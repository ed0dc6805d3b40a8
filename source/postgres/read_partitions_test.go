package postgres

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

// partitionsRead describes all pages of some partitions.
type partitionsRead struct {
	ids     string // with a minus before each delete
	read    int
	scanned bool
}

func readPartitions(t *testing.T, reader source.Reader, table string, p source.Partitions) (all partitionsRead) {
	t.Helper()

	var ids []string
	page := source.Page{Table: table, Partitions: p, Limit: 2}
	for more := true; more; {
		var b source.Batch
		progress, err := reader.Next(t.Context(), page, &b)
		if err != nil {
			t.Fatal(err)
		}

		for _, c := range b.Changes {
			if c.Op == kafkasync.Deleted {
				ids = append(ids, "-"+string(c.Old[0].Bytes))
			} else {
				ids = append(ids, string(c.New[0].Bytes))
			}
		}

		all.read += progress.Read
		all.scanned = all.scanned || progress.Scanned
		page.After = progress.Last
		more = progress.More || progress.Read == page.Limit
	}

	all.ids = strings.Join(ids, " ")
	return all
}

func TestReader_ReadsOnlyTheGivenPartitions(t *testing.T) {
	tier.Set(t, tier.Integration)

	role := fmt.Sprint("parent_reader_", os.Getpid())
	r := newDualFormatReader(t,
		`CREATE TABLE ranges (id int PRIMARY KEY) PARTITION BY RANGE (id);
		CREATE TABLE low PARTITION OF ranges FOR VALUES FROM (0) TO (10);
		CREATE TABLE middle PARTITION OF ranges FOR VALUES FROM (10) TO (20);
		CREATE TABLE high PARTITION OF ranges FOR VALUES FROM (20) TO (30);
		CREATE TABLE old PARTITION OF ranges FOR VALUES FROM (30) TO (40);
		CREATE TABLE altered PARTITION OF ranges FOR VALUES FROM (40) TO (50);
		INSERT INTO ranges VALUES (1), (2), (3), (11), (12), (21), (31), (32), (33), (41);
		ALTER TABLE ranges DETACH PARTITION old; ALTER TABLE ranges DETACH PARTITION altered;
		ALTER TABLE altered RENAME id TO number;
		CREATE TABLE rest PARTITION OF ranges DEFAULT; INSERT INTO ranges VALUES (32)`,

		`CREATE TABLE hashes (id int PRIMARY KEY) PARTITION BY HASH (id);
		CREATE TABLE first PARTITION OF hashes FOR VALUES WITH (MODULUS 3, REMAINDER 0);
		CREATE TABLE second PARTITION OF hashes FOR VALUES WITH (MODULUS 3, REMAINDER 1);
		CREATE TABLE third PARTITION OF hashes FOR VALUES WITH (MODULUS 3, REMAINDER 2);
		INSERT INTO hashes SELECT generate_series(1, 9)`,

		"CREATE TABLE plain (id int PRIMARY KEY); INSERT INTO plain VALUES (5), (6)",
		"CREATE ROLE "+role+" LOGIN; GRANT SELECT ON ranges, hashes, plain TO "+role)

	selector := pgtest.Select(pgtest.Columns{"public.ranges": {"id"}, "public.hashes": {"id"}, "public.plain": {"id"}})
	ofOwner := openPages(t, r.source(t, selector))

	value := func(sql string) (text string) {
		if err := r.conn.QueryRow(t.Context(), sql).Scan(&text); err != nil {
			t.Fatal(err)
		}
		return text
	}
	oids := func(names ...string) (found []uint32) {
		if err := r.conn.QueryRow(t.Context(), "SELECT $1::text[]::regclass[]::oid[]", names).Scan(&found); err != nil {
			t.Fatal(err)
		}
		return found
	}

	u, err := url.Parse(r.cfg.URL)
	if err != nil {
		t.Fatal(err)
	}
	u.User = url.User(role)
	r.cfg.URL = u.String()
	ofParentReader := openPages(t, r.source(t, selector))

	const dropped = 4_000_000_000
	inFirst := value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM first")
	inTwo := value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM (TABLE first UNION TABLE third) both_")

	tests := []struct {
		name       string
		reader     source.Reader
		table      string
		partitions source.Partitions
		want       partitionsRead
	}{
		{"by name", ofOwner, "ranges", source.Partitions{Arrived: oids("low", "high")}, partitionsRead{ids: "1 2 3 21", read: 4}},
		{
			"through the parent", ofParentReader, "ranges",
			source.Partitions{Arrived: oids("low", "high")},
			partitionsRead{ids: "1 2 3 21", read: 4},
		},
		{
			"a hash partition by name", ofOwner, "hashes",
			source.Partitions{Arrived: oids("first")},
			partitionsRead{ids: inFirst, read: len(strings.Fields(inFirst))},
		},
		{
			"hash partitions in one scan", ofParentReader, "hashes",
			source.Partitions{Arrived: oids("first", "third")},
			partitionsRead{ids: inTwo, read: 9, scanned: true},
		},
		{"a plain table", ofOwner, "plain", source.Partitions{Arrived: oids("plain")}, partitionsRead{ids: "5 6", read: 2}},
		{
			"partitions that have left since", ofOwner, "ranges",
			source.Partitions{Arrived: append(oids("old", "high"), dropped)},
			partitionsRead{ids: "21", read: 1},
		},
		{
			"departed rows, unless they are back", ofOwner, "ranges",
			source.Partitions{Arrived: oids("high"), Departed: append(oids("altered", "old", "low"), dropped)},
			partitionsRead{ids: "21 -31 -33", read: 4},
		},
		{"departed rows without the privilege", ofParentReader, "ranges", source.Partitions{Departed: oids("old")}, partitionsRead{}},
	}

	for _, tt := range tests {
		if got := readPartitions(t, tt.reader, "public."+tt.table, tt.partitions); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
