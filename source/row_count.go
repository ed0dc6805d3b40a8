package source

// RowCount is about how many rows a table has, as far as its consumers were told. The delete guard
// compares a backfill with it.
type RowCount struct {
	Rows int64
	// Measured is set if a backfill or the catalog has given the number, and the log has shown each
	// insert and delete since.
	Measured bool
}

// MayHaveLostRows reports whether the gap freezes its table's RowCount, because any number of rows
// may have vanished unseen.
func (g Gap) MayHaveLostRows() bool { return g.Guarded() && g.Kind != GapInitial }
