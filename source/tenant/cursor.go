package tenant

import (
	"encoding/json"
	"slices"
)

// Cursor is a place in the rows of all tenants, which are read in the order of their names. The
// zero Cursor is the beginning.
type Cursor struct {
	Tenant string `json:"tenant"`
	After  string `json:"after,omitempty"` // the cursor within the tenant's table
	Shape  string `json:"shape,omitempty"` // for which After holds: see source.Progress
}

// ParseCursor is the inverse of String. Any other text is the beginning.
func ParseCursor(text string) (c Cursor) {
	if json.Unmarshal([]byte(text), &c) != nil {
		return Cursor{}
	}
	return c
}

func (c Cursor) String() string {
	text, _ := json.Marshal(c) // strings cannot fail
	return string(text)
}

// Seek returns the cursor itself, or the start of the next of the sorted tenants if its own is not
// among them. ok is false after the last tenant.
func (c Cursor) Seek(tenants []string) (_ Cursor, ok bool) {
	at, found := slices.BinarySearch(tenants, c.Tenant)
	switch {
	case found:
		return c, true
	case at < len(tenants):
		return Cursor{Tenant: tenants[at]}, true
	}
	return c, false
}

// Next returns the place after the tenant's last row, and before any other tenant.
func (c Cursor) Next() Cursor { return Cursor{Tenant: c.Tenant + "\x00"} }
