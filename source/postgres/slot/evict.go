package slot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	maxApplicationNameLen = 63 // bytes of application_name that the server stores
	clusterIDPrefixLen    = 8  // characters of the cluster ID in application_name
	evictionTimeout       = 5 * time.Second
	// signalEvery is how often a walsender is told to terminate. The first signal makes it write a
	// last message, which blocks if the client has vanished. Only another signal ends that write.
	signalEvery = 250 * time.Millisecond
)

// applicationName returns the application_name of a run's replication connection: "kafkasync
// shop/orders 1f3c9a2e.12" is epoch 12 of cluster 1f3c9a2e. If the name is too long, base is
// truncated. Bytes outside printable ASCII are replaced here, because the server may replace them
// with longer escapes and cut off the epoch.
func applicationName(base, cluster string, epoch uint64) string {
	end := " " + cluster[:min(clusterIDPrefixLen, len(cluster))] + "." + strconv.FormatUint(epoch, 10)

	plain := []byte(base)
	for i, c := range plain {
		if c < ' ' || c > '~' {
			plain[i] = '?'
		}
	}
	return string(plain[:min(len(plain), maxApplicationNameLen-len(end))]) + end
}

// runName holds the parts of an application_name.
type runName struct {
	base, cluster string
	epoch         uint64
}

// parseApplicationName is the inverse of applicationName. ok is false for any other name.
func parseApplicationName(name string) (run runName, ok bool) {
	space := strings.LastIndexByte(name, ' ')
	dot := strings.LastIndexByte(name, '.')
	if space < 0 || dot <= space+1 {
		return run, false
	}

	epoch, err := strconv.ParseUint(name[dot+1:], 10, 64)
	if err != nil || strconv.FormatUint(epoch, 10) != name[dot+1:] {
		return run, false
	}
	return runName{name[:space], name[space+1 : dot], epoch}, true
}

// isEarlierRunOfPipeline compares two values of application_name: that of the slot's current
// reader, and ours. It reports whether the reader is the same pipeline of the same cluster, with an
// older lease epoch. A pipeline name that was cut off at the length limit is compared as a prefix.
func isEarlierRunOfPipeline(reader, ours string) bool {
	theirs, ok := parseApplicationName(reader)
	own, ownOK := parseApplicationName(ours)
	if !ok || !ownOK || theirs.cluster != own.cluster || theirs.epoch >= own.epoch {
		return false
	}

	switch {
	case theirs.base == own.base:
		return true
	case len(reader) == maxApplicationNameLen && strings.HasPrefix(own.base, theirs.base):
		return true
	}
	return len(ours) == maxApplicationNameLen && strings.HasPrefix(theirs.base, own.base)
}

// walsender identifies the server process of a stream. The PID alone may have been reused.
type walsender struct {
	pid         uint32
	application string
}

// ReaderName returns the application_name under which this run reads the slot.
func (s *Slot) ReaderName(memory source.PipelineState) string {
	return applicationName(s.application, memory.ClusterID(), memory.LeaseEpoch())
}

// NoteReader records the walsender of a new stream, which Drop may terminate.
func (s *Slot) NoteReader(replication *pgconn.PgConn, application string) {
	s.lastWalsender.Store(&walsender{server.BackendPID(replication), application})
}

// holds reports whether the walsender, which may be nil, is the reader of a slot.
func (w *walsender) holds(slot *State) bool {
	return w != nil && int64(w.pid) == int64(slot.ActivePID) && w.application == slot.Application
}

// describeActiveWalsender describes the process that reads the slot.
func (s *State) describeActiveWalsender() string {
	name := cmp.Or(s.Application, "application name not visible to kafkasync")
	if s.Address != "" {
		name += ", from " + s.Address
	}
	return fmt.Sprintf("process %d (%s)", s.ActivePID, name)
}

// EvictStaleWalsender terminates the walsender of an earlier run that still holds the slot because
// the server has not noticed the disconnect. For any other reader it returns a Fault of class Wait.
// It first verifies that this node still holds the pipeline's lease, which may have moved to
// another node unnoticed. On success the slot is free, and *slot is updated.
//
// An earlier run cannot have confirmed a position past the checkpoint, at. A reader that has done
// so is a second instance that runs on a copy of this cluster's data_dir. It is not terminated,
// because the two instances would evict each other forever.
func (s *Slot) EvictStaleWalsender(ctx context.Context, conn *pgx.Conn, slot *State, at server.Position, memory source.PipelineState) error {
	if slot.ActivePID == 0 {
		return nil
	}

	if !isEarlierRunOfPipeline(slot.Application, s.ReaderName(memory)) {
		return slot.InUseFault(memory.ClusterID())
	}
	if slot.ConfirmedFlush > at.LSN {
		return server.StopFault("changes that the other reader consumes are not sent to kafkasync", "stop the other instance, or give it its own slot and data_dir",
			"the replication slot %s is being read by %s, which is ahead of this pipeline: "+
				"the reader is another kafkasync instance that runs with a copy of this instance's data_dir",
			slot.Name, slot.describeActiveWalsender())
	}

	if err := memory.VerifyLease(ctx); err != nil {
		return fmt.Errorf("verifying that this node is still the leader, before terminating an old reader of slot %s: %w", slot.Name, err)
	}
	if err := s.terminateWalsender(ctx, conn, slot); err != nil {
		return err
	}
	s.log.InfoContext(ctx, "terminated the connection of an earlier run that still held the slot", "slot", slot.Name, "pid", slot.ActivePID, "application", slot.Application)

	now, err := s.FindUsable(ctx, conn, server.Position{}, "")
	if err != nil {
		return err
	}
	if now.ActivePID != 0 { // another process has taken the slot meanwhile
		return fmt.Errorf("taking over slot %s: process %d is now reading the slot", slot.Name, now.ActivePID)
	}

	*slot = *now
	return nil
}

// terminateSQL matches every known attribute of the process, because the PID may have been reused.
// pg_terminate_backend waits until the process exits.
const terminateSQL = `SELECT pg_terminate_backend(a.pid, $5::bigint)
	FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
	WHERE s.slot_name = $1 AND a.pid = $2::int AND a.application_name = $3 AND a.backend_start IS NOT DISTINCT FROM $4::timestamptz`

// terminateWalsender ends the reader of a slot and waits until the process has ended.
func (s *Slot) terminateWalsender(ctx context.Context, conn *pgx.Conn, slot *State) error {
	ctx, cancel := context.WithTimeout(ctx, 2*evictionTimeout)
	defer cancel()

	var gone bool
	var err error
	for began := time.Now(); err == nil && !gone && time.Since(began) < evictionTimeout; {
		err = conn.QueryRow(ctx, terminateSQL, slot.Name, slot.ActivePID, slot.Application, slot.ActiveSince, signalEvery.Milliseconds()).Scan(&gone)
	}

	switch {
	case errors.Is(err, pgx.ErrNoRows): // the walsender has already exited
		return nil
	case server.HasSQLState(err, "42501"):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait, Err: server.OneLine(err),
			What: fmt.Sprintf("the replication slot %s is still held by an earlier run, %s, which role %s is not allowed to terminate",
				slot.Name, slot.describeActiveWalsender(), s.role),
		}).WithFix(step.SQL(fmt.Sprintf("GRANT pg_signal_backend TO %s; -- or, as a superuser, end the process now: SELECT pg_terminate_backend(%d); or wait: "+
			"the server releases the slot within wal_sender_timeout",
			server.QuoteName(s.role), slot.ActivePID)))
	case err != nil:
		return server.Classify(err, fmt.Sprintf("terminating %s, which holds slot %s", slot.describeActiveWalsender(), slot.Name))
	case !gone:
		return faults.NewRetryableFault(fmt.Sprintf("the replication slot %s is still held by an earlier run, %s, "+
			"which was signalled to terminate but has not exited yet", slot.Name, slot.describeActiveWalsender()),
			"no action is needed: the walsender process exits when it finishes decoding")
	}
	return nil
}

// InUseFault returns the Fault for a slot whose reader we must not terminate. cluster is our
// cluster ID, or "" if it does not matter.
func (s *State) InUseFault(cluster string) *kafkasync.Fault {
	fault := new(kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the replication slot %s is being read by %s", s.Name, s.describeActiveWalsender()),
		Risk: "changes that the other reader consumes are not sent to kafkasync",
	}).WithFix(step.SQL(fmt.Sprintf("-- two programs cannot share a slot. If the slot is this pipeline's, stop that program, "+
		"and if its connection remains: SELECT pg_terminate_backend(%d);",
		s.ActivePID)))

	if theirs, ok := parseApplicationName(s.Application); ok && theirs.cluster == cluster[:min(clusterIDPrefixLen, len(cluster))] {
		fault.What += ", a process of this kafkasync cluster that may still be running the pipeline"
		fault.Risk = ""
		fault.WithFix("no action is needed if another node has just taken over; otherwise give each pipeline its own slot, " +
			"or end the process: " + step.SQL(fmt.Sprintf("SELECT pg_terminate_backend(%d);", s.ActivePID)))
	}
	return fault
}
