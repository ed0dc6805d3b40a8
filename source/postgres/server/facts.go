package server

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Facts holds the result of serverSQL: facts about the server and our role.
type Facts struct {
	Version     int
	VersionText string
	Recovery    bool
	ReadOnly    bool // transaction_read_only, which a primary can have too
	WALLevel    string
	plugins     *string // output_plugin_libraries; nil if the server lacks it, or hides it from the role
	Encoding    string  // of the database
	Database    string
	Role        string
	Superuser   bool
	Creates     bool // the role may create a publication in the database

	Slots, MaxSlots     int // without those of REPACK, which has a limit of its own
	Senders, MaxSenders int
	SlotKeepMB          int // -1: no limit
	SenderTimeout       time.Duration
	SlotIdle            time.Duration // idle_replication_slot_timeout (Postgres 18); 0: none

	PasswordLeft time.Duration // until the role's password expires, at most a year

	providerRoles []string // the hosting providers' roles that exist on this server
	aurora        bool
	Patroni       bool
	noAlterSystem bool     // allow_alter_system is off, since Postgres 17
	commanded     []string // the settings on the server's command line
}

const serverSQL = `SELECT current_setting('server_version_num')::int, version(), pg_is_in_recovery(), current_setting('transaction_read_only')::bool,
		current_setting('wal_level'), (SELECT setting FROM pg_settings WHERE name = 'output_plugin_libraries'),
		current_setting('server_encoding'), current_database(), current_user,
		(SELECT rolsuper FROM pg_roles WHERE rolname = current_user), has_database_privilege(current_database(), 'CREATE'),
		(SELECT count(*)::int FROM pg_replication_slots WHERE plugin IS DISTINCT FROM 'pgrepack'),
		current_setting('max_replication_slots')::int,
		(SELECT count(*)::int FROM pg_stat_replication), current_setting('max_wal_senders')::int,
		(SELECT setting::int FROM pg_settings WHERE name = 'max_slot_wal_keep_size'),
		(SELECT setting::int FROM pg_settings WHERE name = 'wal_sender_timeout'),
		coalesce(extract(epoch FROM current_setting('idle_replication_slot_timeout', true)::interval), 0)::bigint,
		(SELECT extract(epoch FROM greatest(least(rolvaliduntil, now() + '365 days'), now()) - now())::bigint FROM pg_roles WHERE rolname = session_user),
		ARRAY(SELECT rolname::text FROM pg_roles WHERE rolname = ANY($1::text[])),
		EXISTS (SELECT FROM pg_proc WHERE proname = 'aurora_version'), EXISTS (SELECT FROM pg_stat_activity WHERE starts_with(application_name, 'Patroni')),
		coalesce(current_setting('allow_alter_system', true) = 'off', false), ARRAY(SELECT name FROM pg_settings WHERE source = 'command line')`

// Inspect reads the Facts of the server.
func Inspect(ctx context.Context, conn *pgx.Conn) (Facts, error) {
	var s Facts
	var timeoutMS, idleSeconds, passwordSeconds int64
	err := conn.QueryRow(ctx, serverSQL, hostingProviderRoleNames()).Scan(&s.Version, &s.VersionText, &s.Recovery, &s.ReadOnly,
		&s.WALLevel, &s.plugins, &s.Encoding, &s.Database, &s.Role, &s.Superuser, &s.Creates,
		&s.Slots, &s.MaxSlots, &s.Senders, &s.MaxSenders, &s.SlotKeepMB, &timeoutMS, &idleSeconds,
		&passwordSeconds, &s.providerRoles, &s.aurora, &s.Patroni, &s.noAlterSystem, &s.commanded)

	s.PasswordLeft = time.Duration(passwordSeconds) * time.Second
	s.SenderTimeout = time.Duration(timeoutMS) * time.Millisecond
	s.SlotIdle = time.Duration(idleSeconds) * time.Second
	return s, Classify(err, "inspecting the server")
}

// RequireVersion rejects an unsupported server. Other databases speak the Postgres protocol too,
// but report a different name in version().
func (f *Facts) RequireVersion() *kafkasync.Fault {
	if f.Version >= 140000 && strings.HasPrefix(f.VersionText, "PostgreSQL") {
		return nil
	}
	return faults.NewRetryableFault("the server is "+f.VersionText+", but kafkasync requires Postgres 14 or later",
		"upgrade the server to Postgres 14 or later")
}

// NewestTestedVersion is the newest major version of Postgres that the tests run on.
const NewestTestedVersion = 19

// logicalOnDemandVersion is the first server version on which a logical slot switches logical
// decoding on under wal_level = replica.
const logicalOnDemandVersion = 190000

// RequireLogicalWAL rejects a server whose wal_level is too low for logical decoding.
func (f *Facts) RequireLogicalWAL() *kafkasync.Fault {
	if f.WALLevel == "logical" || f.WALLevel == "replica" && f.Version >= logicalOnDemandVersion {
		return nil
	}
	return f.adviseSettingChange(setting{name: "wal_level", value: "logical", restart: true}).
		ToRetryableFault(fmt.Sprintf("wal_level is %s, but kafkasync requires wal_level = logical", f.WALLevel))
}

// RequireOutputPlugin rejects a server that is known not to allow pgoutput.
func (f *Facts) RequireOutputPlugin() *kafkasync.Fault {
	if f.plugins == nil {
		return nil
	}

	for name := range strings.SplitSeq(*f.plugins, ",") {
		if strings.Trim(name, " \t\n\"") == "pgoutput" {
			return nil
		}
	}
	return pluginNotAllowedFault()
}

// RequireFreeSlotAndSender rejects a server without a free walsender, or without a free slot if the
// pipeline has none yet.
func (f *Facts) RequireFreeSlotAndSender(hasSlot bool) *kafkasync.Fault {
	switch {
	case !hasSlot && f.Slots >= f.MaxSlots:
		return faults.NewRetryableFault(fmt.Sprintf("all %d replication slots are in use", f.MaxSlots),
			f.adviseSettingChange(setting{name: "max_replication_slots", value: strconv.Itoa(f.MaxSlots + 10), restart: true, remark: "or drop an unused slot"}).Text)
	case f.Senders >= f.MaxSenders:
		return faults.NewRetryableFault(fmt.Sprintf("all %d walsenders are in use", f.MaxSenders),
			f.adviseSettingChange(setting{name: "max_wal_senders", value: strconv.Itoa(f.MaxSenders + 10), restart: true}).Text)
	}
	return nil
}

// RejectStandby returns a Fault if the server is in recovery.
func RejectStandby(recovery bool) *kafkasync.Fault {
	if !recovery {
		return nil
	}
	return faults.NewRetryableFault("the server is a standby, but kafkasync needs the primary for its publication, slot and heartbeat", fixStandby)
}

// PatroniReminder returns a remark for any advice to drop a slot, or "" without Patroni.
func (f *Facts) PatroniReminder() string {
	if !f.Patroni {
		return ""
	}
	return " (first remove the slot from Patroni's slots setting, or Patroni creates it again)"
}

// FailoverVersion is the first server version whose standbys can keep a copy of a logical slot.
const FailoverVersion = 170000

// HasWalsenderCacheBug reports whether a server of this version can keep omitting the changes of a
// table that was just added to the publication (see package capture).
func HasWalsenderCacheBug(version int) bool {
	return slices.ContainsFunc(may2025Releases(), func(fixed int) bool { return version/10000 == fixed/10000 && version < fixed })
}

// may2025Releases have fixed the bug of the walsender's cache, and introduced the one of
// HasConcurrentDDLDecodingBug.
func may2025Releases() []int { return []int{140018, 150013, 160009, 170005} }

// FixDDLDecodingBug is the advice for a server that HasConcurrentDDLDecodingBug.
const FixDDLDecodingBug = "update Postgres to 14.19, 15.14, 16.10, 17.6 or later"

// HasConcurrentDDLDecodingBug reports whether a server_version_num is one of four releases with a
// bug in logical decoding. In these releases, schema changes during open transactions accumulate
// invalidation messages up to 1 GB. An allocation then fails although no row is large (see
// IsAllocationOver1GBError).
func HasConcurrentDDLDecodingBug(version int) bool {
	return slices.Contains(may2025Releases(), version)
}
