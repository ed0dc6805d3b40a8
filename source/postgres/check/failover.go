package check

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// checkFailover checks that the slot survives a failover, and that no change is published before
// the standbys have received it. A slot without the failover option causes a warning. It causes
// only a hint if the URL lists just one server, because failover may not be in use.
func checkFailover(ctx context.Context, c *checker) {
	if c.HasProblem(finding.SlotOwner) || c.slot != nil && c.slot.Plugin != "pgoutput" {
		return
	}
	if c.server.DetectProvider().Name == server.Neon { // Neon's storage acts as a standby, and keeps slots
		return
	}

	// Both steps wait for a silent server, so they run concurrently. Only the first adds findings.
	var watching sync.WaitGroup
	watching.Go(func() { checkOtherHosts(ctx, c) })
	primary, standbys := c.inspectStandbys(ctx)
	watching.Wait()

	if c.server.Version < 170000 {
		checkSlotCopiesOnStandbys(c, standbys)
		if len(standbys) == 0 {
			hintIfStandbysMayLackSlot(ctx, c)
		}
		return
	}

	physical, listed, err := slot.ListPhysical(ctx, c.conn)
	if c.failed(finding.SlotFailover, err) {
		return
	}

	replicated := len(standbys) > 0 || len(physical) > 0
	if replicated && c.slot != nil && !c.slot.Failover {
		reportSlotWithoutFailover(c, primary, len(standbys) > 0)
	}
	if c.slot == nil || c.slot.Failover {
		checkSynchronizedStandbySlots(c, replicated, physical, listed)
	}

	for _, s := range standbys {
		checkStandby(c, s)
	}
	if len(standbys) > 0 {
		c.Okf(finding.SlotFailover,
			"the slot is synchronized to %s for failover", human.PluralizeWithoutCommas(len(standbys), "standby server"))
	}
}

// checkOtherHosts warns of a newer primary among the URL's servers.
func checkOtherHosts(ctx context.Context, c *checker) {
	own, err := server.Identify(ctx, c.conn.PgConn())
	if err != nil || !server.IsMultiHost(c.settings) {
		return
	}

	watch := &slot.HostWatch{Slot: c.own, Settings: c.settings, Own: own}
	for _, f := range watch.Check(ctx, time.Now()) {
		c.Warnf(finding.Timeline, f.Risk, f.Fix, "%s", f.What)
	}
}

// reportSlotWithoutFailover reports a slot without the failover option. The fix uses psql, because
// only a replication protocol command can set the option.
func reportSlotWithoutFailover(c *checker, primary string, standbys bool) {
	conninfo := fmt.Sprintf("%s user=%s dbname=%s replication=database",
		conninfoOfPrimary(c.settings, primary), quote.Conninfo(c.settings.User), quote.Conninfo(c.settings.Database))
	alter := "ALTER_REPLICATION_SLOT " + server.QuoteName(c.slot.Name) + " (FAILOVER true)"
	fix := "psql " + quote.Shell(conninfo) + " " + quote.Flag("-c", alter) + " # stop kafkasync first"

	what := fmt.Sprintf("slot %s is not synchronized to standby servers: its failover option is off", c.slot.Name)
	if standbys {
		c.Warnf(finding.SlotFailover, riskSlotNotOnStandby, fix, "%s", what)
		return
	}
	c.Hintf(finding.SlotFailover, riskSlotNotOnStandby, fix, "%s", what)
}

// conninfoOfPrimary returns the libpq parameters that lead to the primary at the given address. If
// that is "", they let libpq find the primary among the URL's servers.
func conninfoOfPrimary(settings *pgx.ConnConfig, primary string) string {
	servers := []string{primary}
	choice := ""
	if primary == "" {
		servers = server.DistinctHosts(settings)
		choice = " target_session_attrs=primary"
	}

	var hosts, ports []string
	for _, address := range servers {
		host, port, _ := net.SplitHostPort(address) // cannot fail: the address has a port
		hosts = append(hosts, host)
		ports = append(ports, port)
	}
	return fmt.Sprintf("host=%s port=%s%s", strings.Join(hosts, ","), strings.Join(ports, ","), choice)
}

// checkSynchronizedStandbySlots checks synchronized_standby_slots, which lists the standbys that
// must receive a change before the server sends it to us. An unlisted standby may lack published
// changes when it is promoted. While a listed standby is down, the server sends nothing.
func checkSynchronizedStandbySlots(c *checker, replicated bool, physical []slot.Physical, listed []string) {
	var alive []string
	for _, p := range physical {
		if p.Active {
			alive = append(alive, p.Name)
		}
	}

	// waitFor advises setting synchronized_standby_slots to the connected standbys. If there are
	// none, the list is empty, which makes the server send changes without waiting.
	waitFor := func(remark string) string {
		return c.server.AdviseSetting("synchronized_standby_slots", strings.Join(alive, ", "), remark)
	}

	for _, name := range listed {
		state := "is a slot that no standby is reading"
		if !slices.ContainsFunc(physical, func(p slot.Physical) bool { return p.Name == name }) {
			state = "is not an existing physical replication slot"
		}
		if !slices.Contains(alive, name) {
			c.heldByStandby = true
			c.Errorf(finding.SlotFailover, "the server sends no changes to kafkasync until a standby reads that slot",
				waitFor("or start the standby"), "synchronized_standby_slots names %s, which %s", name, state)
		}
	}

	if !replicated || len(listed) > 0 {
		return
	}

	const why = "changes may be published before the standby has received them. A failover to that standby then loses these changes, " +
		"and their rows have to be repaired"
	const what = "synchronized_standby_slots is empty"
	if len(alive) == 0 {
		c.Warnf(finding.SlotFailover, why, "SELECT pg_create_physical_replication_slot('standby_1'); "+
			"-- then set primary_slot_name = 'standby_1' on the standby, and synchronized_standby_slots = 'standby_1' on the primary",
			"%s, and no standby has a slot", what)
		return
	}
	c.Warnf(finding.SlotFailover, why, waitFor(""), "%s", what)
}

// standby describes a server in the URL other than the primary.
type standby struct {
	Address  string
	Err      error // why it could not be inspected
	Slot     *slot.State
	SyncOff  bool // the setting sync_replication_slots exists and is off
	Feedback bool
	SlotName string
	// Shown is true if our role can see primary_conninfo. HasDatabase is true if primary_conninfo
	// contains dbname.
	Shown, HasDatabase bool
}

// checkStandby checks that a standby is configured to keep a copy of the slot.
func checkStandby(c *checker, s standby) {
	const why = "the standby does not synchronize the slot, so the slot would be missing after a failover"
	switchOn := func(name string) string {
		return c.server.AdviseSetting(name, "on", "do this on the standby "+s.Address)
	}

	if s.Err != nil {
		warnOfUnreachableStandby(c, finding.SlotFailover, s)
		return
	}

	abandoned := warnOfAbandonedSlot(c, finding.SlotFailover, s)
	switch {
	case s.SyncOff:
		c.Warnf(finding.SlotFailover, why, switchOn("sync_replication_slots"),
			"sync_replication_slots is off on the standby %s", s.Address)
	case !abandoned && !s.hasDurableSlotCopy() && c.slot != nil && c.slot.Failover && !s.lacksSlotSyncSettings():
		c.Warnf(finding.SlotFailover, why,
			"no action is needed if the standby was just set up (it copies slots every few seconds); "+
				"otherwise search the standby's server log for slotsync", "the standby %s does not have slot %s yet", s.Address, c.slot.Name)
	}

	if !s.Feedback {
		c.Warnf(finding.SlotFailover, why, switchOn("hot_standby_feedback"),
			"hot_standby_feedback is off on the standby %s", s.Address)
	}
	if s.SlotName == "" {
		c.Warnf(finding.SlotFailover, why,
			"SELECT pg_create_physical_replication_slot('standby_1'); "+
				quote.SQLComment("on the primary; then set primary_slot_name = 'standby_1' on "+s.Address),
			"primary_slot_name is not set on the standby %s", s.Address)
	}
	if s.Shown && !s.HasDatabase {
		c.Warnf(finding.SlotFailover, why,
			`SELECT format('ALTER SYSTEM SET primary_conninfo = %L', current_setting('primary_conninfo') || `+
				server.QuoteText(" dbname="+quote.Conninfo(c.server.Database))+`) \gexec`+
				"\nSELECT pg_reload_conf(); "+quote.SQLComment("run this in psql on "+s.Address+"; "+server.ManagedServerNote),
			"primary_conninfo has no dbname on the standby %s", s.Address)
	}
}

func warnOfUnreachableStandby(c *checker, id string, s standby) {
	c.Warnf(id, "the server may not be ready for a failover", "start the server, or remove it from source.postgres.url",
		"the server %s cannot be inspected: %s", s.Address, server.OneLine(s.Err))
}

// abandonedSlotLag is a number of bytes of WAL. A standby's slot counts as abandoned if it retains
// this much more than the primary's slot. Tools that copy slots (Patroni, pg_failover_slots)
// advance the copies at least once a minute.
const abandonedSlotLag = 10 << 30

// warnOfAbandonedSlot warns about a slot left over from when the standby was the primary, and
// returns whether there is one.
func warnOfAbandonedSlot(c *checker, id string, s standby) bool {
	if s.Slot == nil || s.Slot.Synced {
		return false
	}

	maxRetained := int64(abandonedSlotLag)
	if c.slot != nil {
		maxRetained += c.slot.Retained
	}

	synchronises := c.server.Version >= 170000 && !s.SyncOff
	// Patroni enables hot_standby_feedback on standbys to which it copies a slot. If the setting is
	// off, Patroni is therefore not maintaining this slot.
	ignored := c.server.Patroni && !s.Feedback
	if !synchronises && !ignored && s.Slot.Retained < maxRetained {
		return false // an external tool may be synchronizing the slot
	}

	c.Warnf(id, "the standby retains WAL for its own slot until the disk is full. After a failover, the pipeline's slot is missing",
		quote.SQLComment(fmt.Sprintf("on %s, unless another program reads the slot there: SELECT pg_drop_replication_slot(%s);",
			s.Address, server.QuoteText(s.Slot.Name))),
		"the standby %s has a slot %s of its own, which is not synchronized with the primary's slot", s.Address, s.Slot.Name)
	return true
}

// hasDurableSlotCopy reports whether the standby has a copy of the slot that survives a promotion.
// A new copy is temporary at first.
func (s *standby) hasDurableSlotCopy() bool {
	return s.Slot != nil && !s.Slot.Temporary && s.Slot.WhyUnreadable() == ""
}

func (s *standby) lacksSlotSyncSettings() bool {
	return s.SyncOff || !s.Feedback || s.SlotName == "" || s.Shown && !s.HasDatabase
}

// checkSlotCopiesOnStandbys checks the standbys on Postgres 16 and earlier, which need an extension
// or an external tool to synchronize slots.
func checkSlotCopiesOnStandbys(c *checker, standbys []standby) {
	for _, s := range standbys {
		switch {
		case s.Err != nil:
			warnOfUnreachableStandby(c, finding.StandbySlot, s)
		case s.Slot == nil:
			c.Warnf(finding.StandbySlot, riskSlotNotOnStandby, fixSlotNotOnStandby,
				"slot %s was not found on the standby %s", c.own.Name, s.Address)
		case !warnOfAbandonedSlot(c, finding.StandbySlot, s):
			c.Okf(finding.StandbySlot, "the standby %s has slot %s", s.Address, s.Slot.Name)
		}
	}
}

// Texts shown to the user if no standby has a copy of the slot: the risk in a failover, and the
// remedy for versions before Postgres 17.
const (
	riskSlotNotOnStandby = "after a failover, the slot is missing on the new primary, so changes are missed and all tables have to be resent"
	fixSlotNotOnStandby  = "upgrade to Postgres 17 or later; or keep the slot on standbys with the extension pg_failover_slots, " +
		"or as a permanent slot in Patroni's slots setting; see " + server.HostedDocsPath
)

// hasStandbySQL asks whether the server has a standby, with or without a slot. A standby's
// walsender is not connected to a database.
const hasStandbySQL = `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary)
	OR EXISTS (SELECT FROM pg_stat_replication JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL)`

// hintIfStandbysMayLackSlot points out that a server before Postgres 17 does not copy the slot to
// its standbys. This matters even if source.postgres.url lists no standby, because its host name
// may point to one after a failover. It is only a hint, because an external tool may copy the slot,
// which the primary cannot see.
func hintIfStandbysMayLackSlot(ctx context.Context, c *checker) {
	followed, err := server.QueryValue[bool](ctx, c.conn, "looking for standbys", hasStandbySQL)
	if !c.failed(finding.StandbySlot, err) && followed {
		c.Hintf(finding.StandbySlot, riskSlotNotOnStandby, fixSlotNotOnStandby,
			"the server has a standby, but Postgres %d does not copy slot %s to it",
			c.server.Version/10000, c.own.Name)
	}
}

// checkPatroni advises how to stop Patroni from dropping the slot. Whenever Patroni or Postgres
// starts, Patroni drops each slot missing from its configuration as soon as the slot is inactive.
// That configuration is not visible from the server.
func checkPatroni(c *checker) {
	if !c.server.Patroni {
		return
	}

	const why = "each restart causes a gap (missed changes), and all tables have to be resent"
	// ignore_slots would leave the slot on the former primary at each switchover. From Postgres 17
	// on, Patroni would create a permanent slot without the failover option.
	entry := "slots: {%s: {type: logical, database: %q, plugin: pgoutput}}"
	if c.server.Version >= server.FailoverVersion {
		entry = "ignore_slots: [{name: %s, type: logical, database: %q, plugin: pgoutput}]; better, upgrade Patroni to 4.1"
	}

	fix := "patronictl edit-config # add if missing: " + fmt.Sprintf(entry, c.own.Name, c.server.Database)
	if c.server.Version >= server.FailoverVersion && (c.slot == nil || c.slot.Failover) {
		// Patroni 4.1 and later keep a slot that has the failover option.
		c.Hintf(finding.PatroniFailover, why, fix,
			"Patroni before 4.1 drops slot %s at each restart, unless its configuration names the slot", c.own.Name)
		return
	}
	c.Warnf(finding.PatroniFailover, why, fix,
		"Patroni drops slot %s at each restart, unless its configuration names the slot", c.own.Name)
}
