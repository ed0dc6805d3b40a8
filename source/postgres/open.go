package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// Open starts reading the log after a position. It first checks that the slot still
// holds everything after that position: a server that cannot start at the position that it is
// asked for starts at another one, without an error.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.Memory) (source.Stream, error) {
	at, err := resumeAt(from)
	if err != nil {
		return nil, s.explain(err)
	}
	st, err := s.open(ctx, at, memory)
	if err != nil {
		return nil, s.explain(err)
	}
	return st, nil
}

// resumeAt returns the place of the pipeline's position. One that cannot be parsed is that of a MySQL or MariaDB, which the pipeline read before.
func resumeAt(from source.Position) (place, error) {
	at, err := parsePosition(from)
	if err != nil {
		return place{}, faults.OtherKind("postgres", string(from))
	}
	return at, nil
}

func (s *Source) open(ctx context.Context, at place, memory source.Memory) (*stream, error) {
	conn, err := s.primary(ctx)
	if err != nil {
		return nil, err
	}
	defer hangUp(ctx, conn)
	slot, err := s.findUsableSlot(ctx, conn, at, slotRead(memory))
	if err != nil {
		return nil, err
	}
	if err := s.evict(ctx, conn, slot, at, memory); err != nil {
		return nil, err
	}
	w := new(wire)
	replication, err := s.connectReplication(ctx, w, applicationName(s.application, memory.Cluster(), memory.Epoch()))
	if err != nil {
		return nil, err
	}
	st, err := s.begin(ctx, conn, replication, slot, at, memory)
	if err != nil {
		hangUp(ctx, replication)
		return nil, err
	}
	st.wire = w
	memory.SetIntact(source.Position(s.cfg.Slot))
	s.launch(ctx, st)
	return st, nil
}

// begin determines the start position, brings the publication up to date, and starts replication.
func (s *Source) begin(ctx context.Context, conn *pgx.Conn, replication *pgconn.PgConn, slot *slotState, at place, memory source.Memory) (*stream, error) {
	server, err := identify(ctx, replication)
	if err != nil {
		return nil, err
	}
	start, err := s.startAt(ctx, replication, server, slot, at)
	if source.IsLost(err) && server.lsn < at.lsn {
		return nil, errors.Join(noteLostEnd(ctx, memory, at), err)
	}
	if err != nil {
		return nil, err
	}
	k := s.newReconciler(memory)
	published, err := k.open(ctx, conn, start)
	if err != nil {
		return nil, err
	}
	s.storePublished(published)
	binary, err := s.binary(ctx, conn, published)
	if err != nil {
		return nil, err
	}
	interval, err := feedbackInterval(ctx, replication)
	if err != nil {
		return nil, err
	}
	streaming, err := s.streaming(ctx, replication, start.lsn)
	if err != nil {
		return nil, err
	}
	err = pglogrepl.StartReplication(ctx, replication, quoteName(s.cfg.Slot), start.lsn, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication, PluginArgs: append(s.pluginArguments(binary), streaming...),
	})
	if err != nil {
		return nil, classify(err, fmt.Sprintf("reading slot %s", s.cfg.Slot))
	}
	s.reads.Store(&start)
	st := s.newStream(replication, k, start)
	st.decoder.Binary, st.decoder.TextOnly, st.decoder.Unstreamed, st.feedbackEvery = binary, &s.textOnly, &s.unstreamed, interval
	st.serverVersion = k.last.publication.Server
	st.monitor.withoutStreaming = streaming == nil
	return st, nil
}

// noteLostEnd registers a gap of all covered tables for a server whose log ends before the checkpoint. That can be seen only now: once the
// server has written enough, its log reaches the checkpoint again, with other changes, and the next run reads on there.
func noteLostEnd(ctx context.Context, memory source.Memory, at place) error {
	const cause = "the server's WAL ends before the position that was already read: " +
		"the server was restored to an earlier point, or lost the end of its WAL"
	covered := memory.Covered()
	gaps := make([]source.Gap, len(covered))
	for i, c := range covered {
		gaps[i] = source.Gap{Table: c.Table, To: at.position(), Cause: cause}
	}
	return memory.Cover(ctx, covered, gaps)
}

// findUsableSlot returns the pipeline's slot, or an error if it is missing, invalidated or
// incompatible. The error for a missing slot depends on the checkpoint at, where the zero place means that there is none, and on before: see slotGone.
func (s *Source) findUsableSlot(ctx context.Context, conn *pgx.Conn, at place, before string) (*slotState, error) {
	slot, err := findSlot(ctx, conn, s.cfg.Slot)
	if err != nil {
		return nil, err
	}
	if slot == nil {
		return nil, s.slotGone(ctx, conn, at, before)
	}
	s.retained.Store(slot.Retained) // also if reading cannot start: the retained log grows all the same
	return slot, s.requireUsable(slot)
}

// newStream returns a stream that starts at the position at.
func (s *Source) newStream(conn *pgconn.PgConn, k *reconciler, at place) *stream {
	now, beside := time.Now(), onSameServer(s.conn, at)
	asks := &lookup{conn: beside, keys: &s.keys}
	k.skipped.lookup = asks
	st := &stream{
		source: s, conn: conn, skipped: k.skipped, at: at, reported: at.lsn, reportedAt: now, receivedAt: now, opened: now,
		decoder: pgoutput.Decoder{
			Selector: s.selector, Catalog: asks, Transactions: asks, Skipped: k.skipped, Folder: s.folder, End: at.lsn,
		},
		monitor: &monitor{
			conn: beside, log: s.log, reconciler: k, slot: &slotWatch{source: s, log: s.log, retained: &s.retained}, done: make(chan struct{}),
		},
		watchdog:      &watchdog{conn: beside, server: conn.Conn().RemoteAddr(), node: s.node, done: make(chan struct{})},
		feedbackEvery: feedbackEvery,
		decodes:       func(ctx context.Context) (bool, error) { return decodes(ctx, beside, backendOf(conn)) },
		requests:      make(chan request), confirm: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	st.confirmed.Store(uint64(at.lsn))
	st.reached.Store(uint64(at.lsn))
	st.received.Store(-1)
	st.monitor.answeredAt.Store(&now)
	st.watchdog.silence = func() time.Duration { return min(st.silence(), st.monitor.silence()) }
	return st
}

// launch starts the goroutine that owns the connection, the monitor and the watchdog.
// All three run until Close, longer than the call that opens the stream.
func (s *Source) launch(ctx context.Context, st *stream) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	st.cancel = cancel
	st.monitor.abort = func(err error) {
		cancel(err)
		st.wake()
	}
	go st.run(ctx)
	reached := func() pglogrepl.LSN { return pglogrepl.LSN(st.reached.Load()) }
	st.monitor.reconciler.confirmed = st.flushed
	go st.monitor.run(ctx, reached)
	st.watchdog.abort = st.monitor.abort
	go st.watchdog.run(ctx)
}
