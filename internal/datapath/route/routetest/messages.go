// Package routetest checks that a row produces the same messages in a backfill, which reads the
// table, as in the change stream, which reads the WAL or binlog.
package routetest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// AssertBackfillMatchesStream reads tables page by page, and fails the test unless their rows
// produce the same messages as the changes from the WAL or binlog: the same topic, key and value,
// byte for byte, under every encoding. The changes must have created all rows of their tables.
// Their values must also survive a round trip through every format with a schema.
func AssertBackfillMatchesStream(t *testing.T, s source.Readable, rules []route.Rule, created []source.Change) {
	t.Helper()
	logged := map[string][]source.Change{}
	for _, c := range created {
		logged[c.Table.Name] = append(logged[c.Table.Name], c)
	}

	reader, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := reader.Close(); err != nil {
			t.Error(err)
		}
	}()

	for table, changes := range logged {
		read := readTable(t, reader, table, len(changes))
		assertFormatsRoundTrip(t, s, rules, changes, read)

		for _, enc := range []route.Encoding{{}, {BigintAsString: true, BinaryAsBase64: true}} {
			got := sortedMessageTexts(t, rules, enc, read)
			want := sortedMessageTexts(t, rules, enc, changes)
			for _, m := range got {
				if at, found := slices.BinarySearch(want, m); found {
					want = slices.Delete(want, at, at+1)
				} else {
					t.Errorf("%s: got %.300s from its rows, and not from the log", table, m)
				}
			}
			for _, m := range want {
				t.Errorf("%s: got %.300s from the log, and not from its rows", table, m)
			}
		}
	}
}

// readTable reads all rows of a table, two per page. n is the expected number of rows. The test
// fails if paging continues for more than a page beyond that, which means that rows are repeating.
func readTable(t *testing.T, reader source.Reader, table string, n int) (all []source.Change) {
	t.Helper()
	page := source.Page{Table: table, Limit: 2}
	for len(all) <= n+page.Limit {
		var b source.Batch // a new one for each page, because its values are kept
		progress, err := reader.Next(t.Context(), page, &b)
		if err != nil {
			t.Fatalf("reading %s after %q: %v", table, page.After, err)
		}

		all = append(all, b.Changes...)
		if progress.Read < page.Limit {
			return all
		}
		page.After = progress.Last
	}

	t.Errorf("%s: got the rows again after %q", table, page.After)
	return all
}

// sortedMessageTexts returns the messages of the changes as text, sorted.
func sortedMessageTexts(t *testing.T, rules []route.Rule, enc route.Encoding, changes []source.Change) (texts []string) {
	t.Helper()
	router, err := route.New("shop", rules, enc)
	if err != nil {
		t.Fatal(err)
	}

	var buf route.Buffer
	for i := range changes {
		made, err := router.Append(nil, &buf, &changes[i])
		if err != nil {
			t.Fatalf("%s: %v", changes[i].Table.Name, err)
		}
		for _, m := range made {
			texts = append(texts, fmt.Sprintf("%s %q %s", m.Topic, m.Key, m.Value))
		}
	}

	slices.Sort(texts)
	return texts
}
