package check

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// inspectStandbys queries all servers of the URL concurrently. It returns the primary's address,
// or "" if the primary did not answer, and the state of the others.
func (c *checker) inspectStandbys(ctx context.Context) (primary string, found []standby) {
	all := server.DistinctHosts(c.settings)
	if len(all) == 1 {
		return all[0], nil
	}

	inspections := make([]chan *standby, len(all))
	for i, a := range all {
		inspections[i] = make(chan *standby, 1)
		go func() {
			s, err := wait.RetryOnTimeout(ctx, server.HostTimeout, func(ctx context.Context) (*standby, error) {
				return c.inspectStandby(ctx, a)
			})
			if err != nil {
				s = &standby{Address: a, Err: err}
			}
			inspections[i] <- s
		}()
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

// standbySQL reads a standby's settings for slot synchronization. It must also work on versions
// without sync_replication_slots, and for roles that may not see primary_conninfo, which can
// contain a password.
const standbySQL = `SELECT pg_is_in_recovery(), coalesce(current_setting('sync_replication_slots', true) = 'off', false),
		current_setting('hot_standby_feedback')::bool, current_setting('primary_slot_name'),
		coalesce((SELECT setting ~ '(^|\s)dbname\s*=' FROM pg_settings WHERE name = 'primary_conninfo'), false),
		EXISTS (SELECT FROM pg_settings WHERE name = 'primary_conninfo')`

// inspectStandby queries one server. It returns nil if that is the primary.
func (c *checker) inspectStandby(ctx context.Context, address string) (*standby, error) {
	conn, err := server.Connect(ctx, server.ConfigForSingleHost(c.settings, address))
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	s := &standby{Address: address}
	var recovery bool
	err = conn.QueryRow(ctx, standbySQL).Scan(&recovery, &s.SyncOff, &s.Feedback, &s.SlotName, &s.HasDatabase, &s.Shown)
	if err != nil || !recovery {
		return nil, server.Classify(err, "inspecting the standby")
	}

	s.Slot, err = c.own.Find(ctx, conn)
	return s, server.Classify(err, "inspecting the standby")
}
