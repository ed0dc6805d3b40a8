package record

import "slices"

// Secrets says what a generation without a query does with the columns that look like credentials.
type Secrets struct {
	// Copied are those that the documents had before format 13. All others are left out.
	Copied []string `json:"copied,omitempty"`
}

// LeavesOut reports whether the documents lack such a column. Nil leaves out none.
func (s *Secrets) LeavesOut(column string) bool {
	return s != nil && !slices.Contains(s.Copied, column)
}

// CopiesRows reports whether each column of the table becomes a field, although nobody has named it.
func (d *Definition) CopiesRows() bool { return d.Query == "" && d.Document == "" && !d.Queue }

// GenerationCopying returns the newest generation that copies the rows of a table, or nil.
func (r *Record) GenerationCopying(table string) *Generation {
	for _, gen := range slices.Backward(r.ActiveGenerations()) {
		if gen.Definition.CopiesRows() && gen.Definition.Table == table {
			return gen
		}
	}
	return nil
}

// secretsFor returns the Secrets of a new generation. A reindex neither adds nor removes a field.
func (r *Record) secretsFor(d *Definition) *Secrets {
	if !d.CopiesRows() {
		return nil
	}
	if former := r.GenerationCopying(d.Table); former != nil {
		return former.Secrets
	}
	return &Secrets{}
}
