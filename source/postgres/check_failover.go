package postgres

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source/findings"
)

// standbyTimeout bounds the queries to one of the other servers of the URL.
const standbyTimeout = 3 * time.Second

// checkFailover checks that the slot survives a failover, and that nothing is published which
// the new primary could lack. If the URL names only one server, a missing option of the slot is
// just a hint, because there may be no failover at all.
func (c *checkup) checkFailover(ctx context.Context, conn *pgx.Conn) {
	if c.Reported("P15") || c.slot != nil && c.slot.Plugin != "pgoutput" {
		return
	}
	if c.server.provider().name == neon { // its storage looks like a standby, and keeps the slots
		return
	}
	primary, standbys := c.inspectStandbys(ctx)
	if c.server.Version < 170000 {
		c.checkCopies(standbys)
		if len(standbys) == 0 {
			c.hintUnlisted(ctx, conn)
		}
		return
	}
	physical, listed, err := physicalSlots(ctx, conn)
	if err != nil {
		c.failed("P22", err)
		return
	}
	replicated := len(standbys) > 0 || len(physical) > 0
	if replicated && c.slot != nil && !c.slot.Failover {
		c.lacksFailover(primary, len(standbys) > 0)
	}
	if c.slot == nil || c.slot.Failover {
		c.checkWaiting(replicated, physical, listed)
	}
	for _, s := range standbys {
		c.checkStandby(s)
	}
	if len(standbys) > 0 {
		c.Okf("P22", "the slot is synchronized to %s for failover", findings.Counted(len(standbys), "standby server"))
	}
}

// lacksFailover reports a slot without the option failover. The fix uses psql, because only a
// command of the replication protocol can set the option.
func (c *checkup) lacksFailover(primary string, standbys bool) {
	host, port, _ := net.SplitHostPort(primary) // address has joined them
	fix := fmt.Sprintf(`psql "host=%s port=%s user=%s dbname=%s replication=database" -c 'ALTER_REPLICATION_SLOT "%s" (FAILOVER true)' # stop kafkasync first`,
		host, port, c.source.conn.User, c.source.conn.Database, c.slot.Name)
	what := fmt.Sprintf("slot %s is not synchronized to standby servers: its failover option is off", c.slot.Name)
	if standbys {
		c.Warnf("P22", whyUncopied, fix, "%s", what)
		return
	}
	c.Hintf("P22", whyUncopied, fix, "%s", what)
}

// physicalSlot is the slot of a standby.
type physicalSlot struct {
	Name   string
	Active bool
}

const physicalSQL = `SELECT slot_name, active FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary ORDER BY 1`

// physicalSlots returns the slots of standbys, and the names in synchronized_standby_slots.
func physicalSlots(ctx context.Context, conn *pgx.Conn) ([]physicalSlot, []string, error) {
	rows, err := conn.Query(ctx, physicalSQL)
	if err != nil {
		return nil, nil, classify(err, "listing the slots of standbys")
	}
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[physicalSlot])
	if err != nil {
		return nil, nil, classify(err, "listing the slots of standbys")
	}
	var setting string
	if err := conn.QueryRow(ctx, "SELECT current_setting('synchronized_standby_slots')").Scan(&setting); err != nil {
		return nil, nil, classify(err, "reading synchronized_standby_slots")
	}
	var listed []string
	for name := range strings.SplitSeq(setting, ",") {
		if name = strings.Trim(strings.TrimSpace(name), `"`); name != "" {
			listed = append(listed, name)
		}
	}
	return found, listed, nil
}

// checkWaiting checks synchronized_standby_slots, the standbys that must have a change before
// the server sends it to us. If a standby is not listed, it may lack published changes when it becomes
// the primary. If a listed one is down, the server sends nothing at all.
func (c *checkup) checkWaiting(replicated bool, physical []physicalSlot, listed []string) {
	var alive []string
	for _, p := range physical {
		if p.Active {
			alive = append(alive, p.Name)
		}
	}
	// If no standby is alive, this sets an empty list, so that the server sends changes again.
	waitFor := func(remark string) string {
		return c.server.set(setting{name: "synchronized_standby_slots", value: strings.Join(alive, ", "), remark: remark})
	}
	for _, name := range listed {
		state := "is a slot that no standby is reading"
		if !slices.ContainsFunc(physical, func(p physicalSlot) bool { return p.Name == name }) {
			state = "is not an existing physical replication slot"
		}
		if !slices.Contains(alive, name) {
			c.heldByStandby = true
			c.Errorf("P22", "the server sends no changes to kafkasync until a standby reads that slot",
				waitFor("or start the standby"), "synchronized_standby_slots names %s, which %s", name, state)
		}
	}
	if !replicated || len(listed) > 0 {
		return
	}
	const why = "changes may be published before the standby has received them. A failover to that standby then loses these changes, " +
		"and consumers are not notified"
	const what = "synchronized_standby_slots is empty"
	if len(alive) == 0 {
		c.Warnf("P22", why, "SELECT pg_create_physical_replication_slot('standby_1'); "+
			"-- then set primary_slot_name = 'standby_1' on the standby, and synchronized_standby_slots = 'standby_1' on the primary",
			"%s, and no standby has a slot", what)
		return
	}
	c.Warnf("P22", why, waitFor(""), "%s", what)
}

// standby is another server of the URL.
type standby struct {
	Address  string
	Err      error // it could not be looked at
	Slot     *slotState
	SyncOff  bool // sync_replication_slots is there and off
	Feedback bool
	SlotName string
	// Shown: our role may see primary_conninfo. HasDatabase: it contains dbname.
	Shown, HasDatabase bool
}

// checkStandby checks that a standby is configured to keep a copy of the slot.
func (c *checkup) checkStandby(s standby) {
	const why = "the standby does not synchronize the slot, so the slot would be missing after a failover"
	switchOn := func(name string) string {
		return c.server.set(setting{name: name, value: "on", remark: "do this on the standby " + s.Address})
	}
	if s.Err != nil {
		c.warnOfUninspected("P22", s)
		return
	}
	abandoned := c.warnOfAbandoned("P22", s)
	switch {
	case s.SyncOff:
		c.Warnf("P22", why, switchOn("sync_replication_slots"), "sync_replication_slots is off on the standby %s", s.Address)
	case !abandoned && !s.ready() && c.slot != nil && c.slot.Failover && !s.incomplete():
		c.Warnf("P22", why, "no action is needed if the standby was just set up (it copies slots every few seconds); "+
			"otherwise search the standby's server log for slotsync", "the standby %s does not have slot %s yet", s.Address, c.slot.Name)
	}
	if !s.Feedback {
		c.Warnf("P22", why, switchOn("hot_standby_feedback"), "hot_standby_feedback is off on the standby %s", s.Address)
	}
	if s.SlotName == "" {
		c.Warnf("P22", why, "SELECT pg_create_physical_replication_slot('standby_1'); -- on the primary; then set primary_slot_name = 'standby_1' on "+s.Address,
			"primary_slot_name is not set on the standby %s", s.Address)
	}
	if s.Shown && !s.HasDatabase {
		c.Warnf("P22", why, `SELECT format('ALTER SYSTEM SET primary_conninfo = %L', current_setting('primary_conninfo') || ' dbname=`+c.server.Database+`') `+
			`\gexec`+"\nSELECT pg_reload_conf(); -- run this in psql on "+s.Address+"; "+orHosted, "primary_conninfo has no dbname on the standby %s", s.Address)
	}
}

func (c *checkup) warnOfUninspected(id string, s standby) {
	c.Warnf(id, "the server may not be ready for a failover", "start the server, or remove it from source.postgres.url",
		"the server %s cannot be inspected: %s", s.Address, oneLine{s.Err})
}

// abandonedAfter is how much more log a slot on a standby keeps than that of the primary if nobody moves it. Programs that copy slots
// (Patroni, pg_failover_slots) do so at least once a minute.
const abandonedAfter = 10 << 30

// warnOfAbandoned reports a slot that the standby has had since it was the primary itself. It returns whether there is one.
func (c *checkup) warnOfAbandoned(id string, s standby) bool {
	if s.Slot == nil || s.Slot.Synced {
		return false
	}
	maxRetained := int64(abandonedAfter)
	if c.slot != nil {
		maxRetained += c.slot.Retained
	}
	synchronises := c.server.Version >= 170000 && !s.SyncOff
	ignored := c.server.Patroni && !s.Feedback // Patroni switches hot_standby_feedback on where it copies a slot
	if !synchronises && !ignored && s.Slot.Retained < maxRetained {
		return false // another program may copy it
	}
	c.Warnf(id, "the standby retains WAL for its own slot until the disk is full. After a failover, the pipeline's slot is missing",
		fmt.Sprintf("SELECT pg_drop_replication_slot(%s); -- on %s", quoteText(s.Slot.Name), s.Address),
		"the standby %s has a slot %s of its own, which is not synchronized with the primary's slot", s.Address, s.Slot.Name)
	return true
}

// ready reports whether the standby has a copy of the slot that survives a promotion. A new copy is temporary at first.
func (s *standby) ready() bool {
	return s.Slot != nil && !s.Slot.Temporary && s.Slot.lost() == ""
}

func (s *standby) incomplete() bool {
	return s.SyncOff || !s.Feedback || s.SlotName == "" || s.Shown && !s.HasDatabase
}

// checkCopies checks the standbys of a server before 17, which cannot synchronise slots without an extension or other program.
func (c *checkup) checkCopies(standbys []standby) {
	for _, s := range standbys {
		switch {
		case s.Err != nil:
			c.warnOfUninspected("P23", s)
		case s.Slot == nil:
			c.Warnf("P23", whyUncopied, fixUncopied, "slot %s was not found on the standby %s", c.source.cfg.Slot, s.Address)
		case !c.warnOfAbandoned("P23", s):
			c.Okf("P23", "the standby %s has slot %s", s.Address, s.Slot.Name)
		}
	}
}

// What it means if no standby has a copy of the slot, and what helps before 17.
const (
	whyUncopied = "after a failover, the slot is missing on the new primary, so changes are missed and all tables have to be resent"
	fixUncopied = "upgrade to Postgres 17 or later; or keep the slot on standbys with the extension pg_failover_slots, " +
		"or as a permanent slot in Patroni's slots setting; see " + hostedPage
)

// followedSQL asks whether a standby follows the server, with a slot or without. Its walsender is connected to no database.
const followedSQL = `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary)
	OR EXISTS (SELECT FROM pg_stat_replication JOIN pg_stat_activity a USING (pid) WHERE a.datid IS NULL)`

// hintUnlisted gives a hint if a server before 17 has standbys that the URL does not list: its host name may lead to one after a failover.
// It is no warning, because nothing here shows whether they have a copy of the slot.
func (c *checkup) hintUnlisted(ctx context.Context, conn *pgx.Conn) {
	var followed bool
	if err := conn.QueryRow(ctx, followedSQL).Scan(&followed); err != nil {
		c.failed("P23", classify(err, "looking for standbys"))
	} else if followed {
		c.Hintf("P23", whyUncopied, fixUncopied, "the server has a standby, but Postgres %d does not copy slot %s to it",
			c.server.Version/10000, c.source.cfg.Slot)
	}
}

// checkPatroni says how to keep Patroni from dropping the slot. Whenever it or Postgres starts, it drops the slots that its
// configuration does not name, each as soon as nobody reads it. The server does not show that configuration.
func (c *checkup) checkPatroni() {
	if !c.server.Patroni {
		return
	}
	const why = "each restart causes a gap (missed changes), and all tables have to be resent"
	fix := fmt.Sprintf("patronictl edit-config # add if missing: ignore_slots: [{name: %s, type: logical, database: %q, plugin: pgoutput}]",
		c.source.cfg.Slot, c.server.Database)
	if c.server.Version >= failoverVersion && (c.slot == nil || c.slot.Failover) { // later releases spare a slot with the option failover
		c.Hintf("P36", why, fix, "Patroni before 4.1 drops slot %s at each restart, unless its configuration names the slot", c.source.cfg.Slot)
		return
	}
	c.Warnf("P36", why, fix, "Patroni drops slot %s at each restart, unless its configuration names the slot", c.source.cfg.Slot)
}

// hosts returns the servers of the URL, each once: pgx lists a server once for each way to connect to it.
func hosts(settings *pgx.ConnConfig) []string {
	all := []string{address(settings.Host, settings.Port)}
	for _, f := range settings.Fallbacks {
		if a := address(f.Host, f.Port); !slices.Contains(all, a) {
			all = append(all, a)
		}
	}
	return all
}

func address(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

// inspectStandbys queries all servers of the URL concurrently. It returns the primary's
// address and the state of the others.
func (c *checkup) inspectStandbys(ctx context.Context) (primary string, found []standby) {
	all := hosts(c.source.conn)
	if len(all) == 1 {
		return all[0], nil
	}
	inspections := make([]chan *standby, len(all))
	for i, a := range all {
		inspections[i] = make(chan *standby, 1)
		go func() { inspections[i] <- c.inspectStandby(ctx, only(c.source.conn, a), a) }()
	}
	for i, l := range inspections {
		if s := <-l; s != nil {
			found = append(found, *s)
		} else {
			primary = all[i]
		}
	}
	return primary, found
}

// only returns the settings for a single server of the URL, which may be a primary or a standby.
func only(settings *pgx.ConnConfig, server string) *pgx.ConnConfig {
	one := settings.Copy()
	one.ValidateConnect = nil
	attempts := append([]*pgconn.FallbackConfig{{Host: one.Host, Port: one.Port, TLSConfig: one.TLSConfig}}, one.Fallbacks...)
	attempts = slices.DeleteFunc(attempts, func(f *pgconn.FallbackConfig) bool { return address(f.Host, f.Port) != server })
	one.Host, one.Port, one.TLSConfig, one.Fallbacks = attempts[0].Host, attempts[0].Port, attempts[0].TLSConfig, attempts[1:]
	return one
}

// standbySQL must also work on versions without sync_replication_slots. Not every role may
// see primary_conninfo, which can contain a password.
const standbySQL = `SELECT pg_is_in_recovery(), coalesce(current_setting('sync_replication_slots', true) = 'off', false),
		current_setting('hot_standby_feedback')::bool, current_setting('primary_slot_name'),
		coalesce((SELECT setting ~ '(^|\s)dbname\s*=' FROM pg_settings WHERE name = 'primary_conninfo'), false),
		EXISTS (SELECT FROM pg_settings WHERE name = 'primary_conninfo')`

// inspectStandby queries one server. It returns nil if that is the primary.
func (c *checkup) inspectStandby(ctx context.Context, settings *pgx.ConnConfig, server string) *standby {
	ctx, cancel := context.WithTimeout(ctx, standbyTimeout)
	defer cancel()
	s := &standby{Address: server}
	conn, err := connect(ctx, settings)
	if err != nil {
		s.Err = err
		return s
	}
	defer hangUp(ctx, conn)
	var recovery bool
	err = conn.QueryRow(ctx, standbySQL).Scan(&recovery, &s.SyncOff, &s.Feedback, &s.SlotName, &s.HasDatabase, &s.Shown)
	if err == nil && !recovery {
		return nil
	}
	if err == nil {
		s.Slot, err = findSlot(ctx, conn, c.source.cfg.Slot)
	}
	s.Err = classify(err, "inspecting the standby")
	return s
}
