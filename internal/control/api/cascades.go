package api

// Cascades describes how a pipeline follows the changes that foreign keys make. A cascade is the
// delete or the key change of one parent row, for one foreign key. The counts begin with the
// leader's process.
type Cascades struct {
	Followed uint64 `json:"followed"`
	Missed   uint64 `json:"missed"`
	RowsRead uint64 `json:"rows_read"` // by the lookups

	Views             int     `json:"views"` // the read views that are open on the server
	OldestViewSeconds float64 `json:"oldest_view_seconds"`
}
