package backfill

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// maxScannedRows is how large a table may be if its index cannot seek. The server scans such a table
// again for each page, so without a limit the cost would be quadratic.
const maxScannedRows = 10_000

// chooseScanIndex returns the index to read by: the primary key, otherwise the index on the message
// key's columns, otherwise any usable index. One that cannot seek is the last resort.
func chooseScanIndex(t *catalog.Table, key []string) *catalog.Index {
	candidates := slicesx.Filter(t.Indexes, func(index catalog.Index) bool { return index.Usable })
	if seeking := slicesx.Filter(candidates, func(index catalog.Index) bool { return canSeek(t, &index) }); len(seeking) > 0 {
		candidates = seeking
	}
	if len(candidates) == 0 {
		return nil
	}

	isKey := func(index catalog.Index) bool {
		return index.IsPrimary() || slicesx.SameElements(columnsOf(&index), key)
	}
	return cmp.Or(slicesx.Find(candidates, isKey), &candidates[0])
}

func columnsOf(index *catalog.Index) []string {
	return slicesx.Map(index.Parts, func(p catalog.IndexPart) string { return p.Column })
}

// canSeek reports whether the server can find the start of a page in a usable index.
func canSeek(t *catalog.Table, index *catalog.Index) bool {
	return !index.Hashed && !hasLeadingSet(t, index)
}

// hasLeadingSet reports whether a page would have to begin with a range of SET values, which the
// server cannot look up. A SET at the end of a longer key only orders the few rows of one prefix.
func hasLeadingSet(t *catalog.Table, index *catalog.Index) bool {
	leading := index.Parts[:max(1, len(index.Parts)-1)]
	return slices.ContainsFunc(leading, func(p catalog.IndexPart) bool { return t.Column(p.Column).DataType == "set" })
}

// requireCheapPages returns a Fault if each page would scan more than maxScannedRows. It counts the
// rows, because the catalog's estimate can be a day old.
func (r *Reader) requireCheapPages(ctx context.Context, p *readPlan, page source.Page) error {
	if p.ifLarge == nil || page.Indexed { // such a page sorts only the rows that its condition finds
		return nil
	}

	beyond, err := r.Session.QueryStrings(ctx, "counting the rows of "+page.Table, fmt.Sprintf("SELECT 1 FROM %s LIMIT %d, 1", p.name, maxScannedRows))
	switch {
	case err != nil:
		return r.classifyPageReadError(ctx, p, source.Page{Table: page.Table}, err)
	case len(beyond) > 0:
		return p.ifLarge
	}
	return nil
}

// cannotSeekFault returns the fault for a large table whose best index cannot seek.
func cannotSeekFault(t *catalog.Table, index *catalog.Index) error {
	why := "is a hash index"
	fix := fmt.Sprintf("ALTER TABLE %s ADD UNIQUE INDEX (%s) USING BTREE;", t.QuotedName, strings.Join(server.QuoteNames(columnsOf(index)), ", "))

	if hasLeadingSet(t, index) {
		why = "has a SET column"
		add := addRowNumbersSQL(t)
		if index.Hashed { // which is the default of this engine
			add += ", ADD UNIQUE INDEX (" + server.QuoteName(t.UnusedColumnName()) + ") USING BTREE"
		}
		fix = fmt.Sprintf("ALTER TABLE %s %s; -- rewrites the table", t.QuotedName, add)
	}

	return faults.NewRetryableFault(fmt.Sprintf("the rows of %s cannot be read in key order: the index %s %s, "+
		"so each page would scan all rows", t.FullName, index.Name, why), step.SQL(fix))
}

// noUsableIndexFault returns the fault for a table that has no index for reading its rows in order.
// The fault suggests a unique index on key, the columns of the table's message key. If no index can
// hold those columns, it suggests an auto-increment column instead.
func noUsableIndexFault(t *catalog.Table, key []string) error {
	numbers := addRowNumbersSQL(t)

	fix := fmt.Sprintf("ALTER TABLE %s %s; -- rewrites the table", t.QuotedName, numbers)
	if canIndex(t, key) {
		fix = fmt.Sprintf("ALTER TABLE %s ADD UNIQUE INDEX (%s); %s", t.QuotedName, strings.Join(server.QuoteNames(key), ", "),
			quote.SQLComment("if these columns are NOT NULL and unique together; otherwise "+numbers+", which rewrites the table"))
	}

	return faults.NewRetryableFault(fmt.Sprintf("the rows of %s cannot be read in key order: the table has no primary key or unique index on NOT NULL "+
		"columns (prefix indexes do not count)", t.FullName), step.SQL(fix))
}

func addRowNumbersSQL(t *catalog.Table) string {
	return "ADD COLUMN " + server.QuoteName(t.UnusedColumnName()) + " BIGINT UNSIGNED NOT NULL AUTO_INCREMENT UNIQUE"
}

// canIndex reports whether an index can hold all values of some columns in full.
func canIndex(t *catalog.Table, columns []string) bool {
	const (
		maxKeyBytes = 3072 // InnoDB's limit for an index key
		otherBytes  = 32   // an upper bound for the size of a column that is not a string
	)

	size := 0
	for _, name := range columns {
		c := t.Column(name)
		if c == nil || c.IsBlob() {
			return false
		}
		size += cmp.Or(c.Bytes, otherBytes)
	}

	return size > 0 && size <= maxKeyBytes
}
