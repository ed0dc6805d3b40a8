package api

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// DeletesKind says whose deletes the delete guard withholds.
type DeletesKind string

// The values of DeletesKind.
const (
	DeletesOfStore DeletesKind = "store"   // documents of a store
	DeletesOfSweep DeletesKind = "sweep"   // the rows that a table has lost, in all stores and consumers
	DeletesOfDrop  DeletesKind = "dropped" // all rows of dropped tables, in their consumers
)

// WithheldDeletes is a mass delete that awaits an operator's approval. It holds only names and
// counts, because it needs no token.
type WithheldDeletes struct {
	// ID names the deletes together with their number, so that it approves no larger ones later.
	ID       string      `json:"id"`
	Kind     DeletesKind `json:"kind"`
	Pipeline string      `json:"pipeline"`
	Store    string      `json:"store,omitempty"`
	Tables   []string    `json:"tables,omitempty"` // absent for a store
	// Condition is the kind of the store's condition that asks for the approval.
	Condition condition.Kind `json:"condition,omitempty"`

	Deletes int64  `json:"deletes"` // rows or documents; -1 if unknown
	Of      int64  `json:"of"`      // how many there are before the deletes; -1 if unknown
	Why     string `json:"why"`
}

// WithID returns the deletes with their ID. occasion tells them from later deletes of the same
// store or tables.
func (d WithheldDeletes) WithID(occasion ...string) WithheldDeletes {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %q %q", d.Kind, d.Pipeline, d.Store, d.Tables, d.Condition, occasion))
	d.ID = fmt.Sprintf("%x", sum[:6])

	if d.Kind != DeletesOfDrop { // a dropped table cannot lose more
		d.ID += "-" + strconv.FormatInt(d.Deletes, 10)
	}
	return d
}

// ParseDeletesID returns the part of an ID that stays while the number of deletes changes, and the
// number that the ID approves.
func ParseDeletesID(id string) (subject string, deletes int64) {
	subject, number, _ := strings.Cut(id, "-")
	deletes, _ = strconv.ParseInt(number, 10, 64) // 0 approves nothing
	return subject, deletes
}

// What says what would be deleted, and from how many rows.
func (d *WithheldDeletes) What() string {
	const maxListed = 5
	tables := human.ListUpTo(d.Tables, maxListed)

	switch {
	case d.Kind == DeletesOfStore:
		return d.share("document") + " of store " + d.Store
	case d.Kind == DeletesOfSweep:
		return d.share("row") + " of " + tables + ", from all stores and consumers"
	case d.Of < 0:
		return "all rows of the dropped " + tables + ", from the consumers"
	}
	return "all " + human.Pluralize(int(d.Of), "row") + " of the dropped " + tables + ", from the consumers"
}

func (d *WithheldDeletes) share(noun string) string {
	if d.Of < d.Deletes { // unknown, or counted at another time
		return human.Pluralize(int(d.Deletes), noun)
	}
	return human.WithCommas(d.Deletes) + " of " + human.Pluralize(int(d.Of), noun)
}

// WithheldBy returns the deletes for which one of the store's conditions asks an approval.
func (s *Store) WithheldBy(c *condition.Condition) (_ WithheldDeletes, asks bool) {
	// The condition stays until the approved repair has ended.
	isApproved := c.Kind == condition.HeldDeletes && s.Verification.IsRunning() && s.Verification.Policy().Approved
	if c.Effect != condition.NeedsApproval || c.Loss.Deletes == 0 || isApproved {
		return WithheldDeletes{}, false
	}

	why := map[condition.Kind]string{
		condition.HeldDeletes: "the query no longer returns them",
		condition.HeldQuery:   "the changed query returns less than half of the documents",
		condition.HeldSweep:   "less than half of the table's rows were left when it was resent",
		condition.HeldSwitch:  "the new index has less than half of the documents of the live one",
	}[c.Kind]
	if len(c.Tenants) > 0 {
		why += ", which is nearly all of " + human.DescribeTenants(c.Tenants)
	}

	return WithheldDeletes{
		Kind:      DeletesOfStore,
		Pipeline:  s.Pipeline,
		Store:     s.Name,
		Condition: c.Kind,
		Deletes:   c.Loss.Deletes,
		Of:        c.Loss.Of,
		Why:       why,
	}.WithID(append([]string{c.Generation}, c.Tenants...)...), true
}

// DecideDeletes approves or declines withheld deletes. It holds their IDs.
type DecideDeletes struct {
	Approve []string `json:"approve,omitempty"`
	Decline []string `json:"decline,omitempty"` // only those of dropped tables
}

// CommandLine implements Command.
func (d DecideDeletes) CommandLine() string {
	return quote.Kafkasync("deletes").
		WithFlag("--approve", strings.Join(d.Approve, ",")).WithFlag("--decline", strings.Join(d.Decline, ",")).String()
}
