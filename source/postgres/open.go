package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// Open starts streaming after a position. It first checks that the slot still retains everything
// after the position, because the server silently starts elsewhere if it cannot start where it is
// asked to.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	at, err := parseCheckpoint(from)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	st, err := s.open(ctx, at, memory)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return st, nil
}

func (s *Source) open(ctx context.Context, at walPosition, memory source.PipelineState) (_ *stream, err error) {
	if _, known := s.failover.published.Begin(memory); !known { // another node may have read another server
		s.failover.previous.Store(nil)
		s.failover.shutDown.Store(false)
	}
	conn, id, err := s.connectForResume(ctx, at)
	if err != nil {
		return nil, err
	}
	defer closeConn(ctx, conn)
	defer func() {
		if err != nil && !id.mayContinue(at) {
			err = redial.OtherServer(err) // the pipeline resumes if the address moves back
		}
	}()
	slot, err := s.findUsableSlot(ctx, conn, at, storedSlotName(memory))
	// This comes first, because the automatic recovery would drop an invalidated slot.
	if foreign := s.requireSlotNamedAsBefore(slot, memory); foreign != nil {
		return nil, foreign
	}
	if err != nil {
		s.markIfSlotCannotCome(ctx, err, conn, id, at)
		return nil, err
	}
	if err := s.evictStaleWalsender(ctx, conn, slot, at, memory); err != nil {
		return nil, err
	}
	w := new(messageReader)
	application := applicationName(s.application, memory.ClusterID(), memory.LeaseEpoch())
	replication, err := s.connectReplicationTo(ctx, id, w, application)
	if err != nil {
		return nil, err
	}
	s.lastWalsender.Store(&walsender{backendPID(replication), application})
	st, err := s.startReplication(ctx, conn, replication, slot, at, memory)
	if err != nil {
		closeConn(ctx, replication)
		return nil, err
	}
	st.wire = w
	memory.SetSourceSpecificState(source.Position(s.cfg.Slot))
	s.streamServer.Store(&id)
	s.failover.previous.Store(new(replication.Conn().RemoteAddr()))
	s.failover.shutDown.Store(false)
	s.startGoroutines(ctx, st, id)
	return st, nil
}

// startReplication determines the start position, brings the publication up to date, and starts
// replication.
func (s *Source) startReplication(ctx context.Context, conn *pgx.Conn, replication *pgconn.PgConn, slot *slotState, at walPosition, memory source.PipelineState) (*stream, error) {
	h, err := queryHistory(ctx, replication)
	if err != nil {
		return nil, err
	}
	if err := s.requireContinuity(ctx, h, slot, at, memory); err != nil {
		return nil, err
	}
	if err := s.claimSlot(ctx, memory, h.server.system); err != nil {
		return nil, err
	}
	start := h.resumeAt(at)
	ct := s.newCaptureTracker(memory)
	published, err := ct.syncPublicationAtStreamStart(ctx, conn, start)
	if err != nil {
		return nil, err
	}
	s.published.Store(new(tableNames(published)))
	binary, err := s.canStreamInBinaryFormat(ctx, conn, published)
	if err != nil {
		return nil, err
	}
	interval, err := feedbackInterval(ctx, replication)
	if err != nil {
		return nil, err
	}
	streaming, err := s.prepareStreamingOptions(ctx, replication, start.lsn)
	if err != nil {
		return nil, err
	}
	err = pglogrepl.StartReplication(ctx, replication, quoteName(s.cfg.Slot), start.lsn, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication, PluginArgs: append(s.pluginArguments(binary), streaming...),
	})
	if err != nil {
		return nil, classifyError(err, fmt.Sprintf("reading slot %s", s.cfg.Slot))
	}
	st := s.newStream(replication, ct, start)
	st.monitor.walEnd.Store(uint64(h.server.lsn)) // or a batch before the first poll would reset the lag
	st.decoder.Binary, st.decoder.TextOnly, st.decoder.Unstreamed, st.feedbackEvery = binary, &s.textOnly, &s.streamingOffUntil, interval
	st.serverVersion = ct.lastInventory.publication.Server
	st.monitor.withoutStreaming = streaming == nil
	if sendsNullForDefaults(st.serverVersion) {
		st.decoder.DefaultedColumns = st.skipped.catalog.defaultedColumns
	}
	if last, _ := s.failover.published.Begin(memory); last.timeline == start.timeline {
		st.published = last.lsn
	}
	st.promotedAt, st.reported = h.promotedAt(), slot.ConfirmedFlush
	st.flushed.Store(uint64(slot.ConfirmedFlush))
	return st, st.monitor.gatePoller.poll(ctx, conn)
}

// newStream returns a stream that starts at the position at.
func (s *Source) newStream(conn *pgconn.PgConn, ct *captureTracker, at walPosition) *stream {
	now, sameServer := time.Now(), pinToServer(s.conn, at)
	catalog := &catalogClient{conn: sameServer, keys: &s.keys}
	ct.skipped.catalog = catalog
	st := &stream{
		source: s, conn: conn, skipped: ct.skipped, at: at, reported: at.lsn, reportedAt: now, receivedAt: now, opened: now,
		decoder: pgoutput.Decoder{
			Selector: s.selector, Catalog: catalog, Transactions: catalog, Skipped: ct.skipped, TempDir: s.tempDir, End: at.lsn,
		},
		monitor: &monitor{
			conn: sameServer, log: s.log, tracker: ct, slot: &slotWatch{source: s},
			horizon: s.watchHorizon(at),
		},
		watchdog:      &watchdog{conn: sameServer, server: conn.Conn().RemoteAddr(), node: s.node},
		feedbackEvery: feedbackEvery,
		isDecoding:    func(ctx context.Context) (bool, error) { return isWalsenderDecoding(ctx, sameServer, backendPID(conn)) },
		requests:      make(chan batchRequest), confirm: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	st.monitor.gatePoller = &gatePoller{
		gate: &st.gate, server: sameServer, log: s.log, checkpoint: st.confirmedLSN, sendFeedback: st.requestFeedback,
	}
	st.confirmed.Store(uint64(at.lsn))
	st.flushed.Store(uint64(at.lsn))
	st.reached.Store(uint64(at.lsn))
	st.received.Store(-1)
	st.monitor.answeredAt.Store(&now)
	st.watchdog.silence = func() time.Duration { return min(st.timeSinceLastMessage(), st.monitor.timeSinceResponse()) }
	return st
}

// startGoroutines starts the stream's goroutine, the monitor and the watchdog. They outlive ctx and
// run until Close.
func (s *Source) startGoroutines(ctx context.Context, st *stream, server identity) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	st.cancel = cancel
	st.monitor.abort = func(err error) {
		cancel(err)
		st.interruptRead()
	}
	go st.run(ctx)
	reached := func() pglogrepl.LSN { return pglogrepl.LSN(st.reached.Load()) }
	st.monitor.tracker.confirmedLSN = st.confirmedLSN
	st.watchers.Go(func() { st.monitor.pollServerUntilCanceled(ctx, reached) })
	st.watchdog.abort = st.monitor.abort
	st.watchers.Go(func() { st.watchdog.run(ctx) })
	st.watchers.Go(func() { s.watchAddress(ctx, server, st.monitor.abort) })
	hosts := &hostWatch{source: s, own: server, promotedAt: st.promotedAt, flushed: st.flushedLSN}
	st.watchers.Go(func() { hosts.run(ctx) })
}
