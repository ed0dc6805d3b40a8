package naming

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

const causeReleased = "the table's messages were withheld, because its key looks like a credential"

// withoutSchema returns the name that the tables of all tenants share.
func withoutSchema(table string) string {
	_, name := source.SplitName(table)
	return name
}

// screen precedes the first message of a table. column looks like a credential, unless it is "".
func (k *Keeper) screen(table, column string) {
	isSuspect := column != "" && !k.cfg.IsStoreTable(table)

	k.mu.Lock()
	defer k.mu.Unlock()

	known, isKnown := k.record.Credentials[table]
	switch {
	case known.IsWithheld: // by a concurrent backfill
	case isSuspect && !isKnown:
		k.noteCredential(table, column)
	case !isSuspect:
		k.record.Published[withoutSchema(table)] = true
		delete(k.record.Credentials, table)
	}
}

// noteCredential withholds a table, unless its consumers would lose what they have had. The caller
// holds k.mu.
func (k *Keeper) noteCredential(table, column string) {
	k.record.Credentials[table] = credentialColumn{Column: column, IsWithheld: !k.record.Published[withoutSchema(table)]}
	k.isUrgent = true
	k.updateRouter()
}

// inheritCredential withholds the new name of a withheld table, which may no longer tell what the
// table holds. The caller holds k.mu.
func (k *Keeper) inheritCredential(from, to string) {
	known := k.record.Credentials[from]
	if _, isJudged := k.record.Credentials[to]; known.IsWithheld && !isJudged && k.isScreened(to) {
		k.noteCredential(to, known.Column)
	}
}

// isScreened reports whether nothing but a wildcard asks for a table's messages.
func (k *Keeper) isScreened(table string) bool {
	return k.cfg.HasConsumers && k.cfg.Router.IsUnnamed(table) && !k.cfg.IsStoreTable(table)
}

// releaseNamedTables forgets the credentials that the user has decided about. The caller holds
// k.mu.
func (k *Keeper) releaseNamedTables() {
	k.released = nil
	for table, known := range k.record.Credentials {
		if k.isScreened(table) {
			continue
		}

		delete(k.record.Credentials, table)
		if known.IsWithheld && k.cfg.Router.Captures(table) {
			k.released = append(k.released, table)
		}
	}
}

// resendReleasedTables records the gaps of the tables that are no longer withheld.
func (k *Keeper) resendReleasedTables(ctx context.Context) error {
	covered := k.run.CapturedTables()

	var gaps []source.Gap
	for _, c := range covered {
		if !c.IsGone() && slices.Contains(k.released, c.Table) {
			gaps = append(gaps, source.Gap{Table: c.Table, To: k.run.Position(), Cause: causeReleased})
		}
	}
	if len(gaps) == 0 {
		return nil
	}

	if err := k.run.SaveCapturedTables(ctx, covered, gaps); err != nil {
		return fmt.Errorf("recording the gaps of tables that were withheld: %w", err)
	}
	return nil
}

// exemptCapturedTables takes every table for published that is not known to be withheld.
func (k *Keeper) exemptCapturedTables() {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, c := range k.run.CapturedTables() {
		if k.cfg.Router.HasConsumers(c.Table) && !k.cfg.Router.IsUnpublishedTable(c.Table) {
			k.record.Published[withoutSchema(c.Table)] = true
		}
	}
}

// forgetUnlistedTables forgets the names that have left the list of captured tables. It goes by two
// versions of the list, because a new table's first message can precede its entry.
func (k *Keeper) forgetUnlistedTables(before, now []source.Coverage) {
	listed := slicesx.Set(source.TablesOf(now))
	left := slicesx.Set(slicesx.WithoutFunc(source.TablesOf(before), func(table string) bool { return listed[table] }))
	names := slicesx.Set(slicesx.Map(source.TablesOf(now), withoutSchema))

	k.mu.Lock()
	defer k.mu.Unlock()

	maps.DeleteFunc(k.record.Published, func(name string, _ bool) bool { return !names[name] })

	judged := len(k.record.Credentials)
	maps.DeleteFunc(k.record.Credentials, func(table string, _ credentialColumn) bool { return left[table] })
	if len(k.record.Credentials) < judged {
		k.updateRouter()
	}
}
