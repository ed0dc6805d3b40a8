package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/coalesce"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// opener opens the streams of a Source, and holds what the last one has found.
type opener struct {
	Options

	dialer   *server.Dialer
	slot     *slot.Slot
	capture  *capture.State
	plugin   *plugin
	failover *failoverState

	published      atomic.Pointer[[]string] // the names of the tables
	horizon        atomic.Pointer[horizonWatch]
	addressProblem atomic.Pointer[error] // see redial.Watch
	warnings       streamWarnings
}

// Open starts streaming after a position. It first checks that the slot still retains everything
// after the position, because the server silently starts elsewhere if it cannot start where it is
// asked to.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	at, err := server.ParseCheckpoint(from)
	if err != nil {
		return nil, faults.WithPipelineName(err, s.pipeline)
	}

	st, err := s.opener.open(ctx, at, memory)
	return st, faults.WithPipelineName(err, s.pipeline)
}

func (o *opener) open(ctx context.Context, at server.Position, memory source.PipelineState) (_ source.Stream, err error) {
	if _, known := o.failover.published.Begin(memory); !known { // another node may have read another server
		o.failover.noteServer(nil)
	}

	conn, id, err := o.dialer.ConnectForResume(ctx, at)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	defer func() {
		if err != nil && !id.MayContinue(at) {
			err = redial.OtherServer(err) // the pipeline resumes if the address moves back
		}
	}()

	slotState, err := o.slot.FindUsable(ctx, conn, at, slot.LastName(memory))
	// This comes first, because the automatic recovery would drop an invalidated slot.
	if foreign := o.slot.RequireNamedAsBefore(slotState, memory); foreign != nil {
		return nil, foreign
	}
	if err != nil {
		markIfNothingWasRead(err, id, at, memory)
		o.failover.markIfSlotCannotCome(ctx, err, conn, id, at)
		return nil, err
	}

	if err := o.slot.EvictStaleWalsender(ctx, conn, slotState, at, memory); err != nil {
		return nil, err
	}

	w := new(messageReader)
	application := o.slot.ReaderName(memory)
	replication, err := o.dialer.ConnectReplicationTo(ctx, id, application, w.newFrontend)
	if err != nil {
		return nil, err
	}
	o.slot.NoteReader(replication, application)

	st, err := o.startReplication(ctx, conn, replication, slotState, at, memory)
	if err != nil {
		server.Close(ctx, replication)
		return nil, err
	}

	st.wire = w
	memory.SetSourceSpecificState(source.Position(o.slot.Name))
	o.dialer.FollowStream(id)
	o.failover.noteServer(new(replication.Conn().RemoteAddr()))

	o.startGoroutines(ctx, st, id)
	return st, nil
}

// markIfNothingWasRead sets LostError.Final in the error for a missing slot, if no stream has read
// the slot, and no failover has happened since its creation. There is then nothing to wait for.
func markIfNothingWasRead(err error, own server.Identity, at server.Position, memory source.PipelineState) {
	unread := memory.SourceSpecificState() == "" && memory.SlotClaim().Server == own.System

	if lost, ok := errors.AsType[*source.LostError](err); ok && unread && own.Timeline == at.Timeline {
		lost.Final = true
	}
}

// startReplication determines the start position, brings the publication up to date, and starts
// replication.
func (o *opener) startReplication(ctx context.Context, conn *pgx.Conn, replication *pgconn.PgConn, slotState *slot.State, at server.Position, memory source.PipelineState) (*stream, error) {
	h, err := slot.QueryHistory(ctx, replication)
	if err != nil {
		return nil, err
	}
	if err := o.failover.requireContinuity(ctx, h, slotState, at, memory); err != nil {
		return nil, err
	}

	if err := o.slot.Claim(ctx, memory, h.Server.System); err != nil {
		return nil, err
	}

	start := h.ResumeAt(at)
	ct := o.capture.NewTracker(memory)
	ct.OnNewTimeline = start.BeginningOfSameTimeline() != at.BeginningOfSameTimeline()
	published, err := ct.Start(ctx, conn, start)
	if err != nil {
		return nil, err
	}
	o.published.Store(new(catalog.Names(published)))

	binary, err := o.plugin.canStreamInBinaryFormat(ctx, conn, published)
	if err != nil {
		return nil, err
	}
	interval, err := feedbackInterval(ctx, replication)
	if err != nil {
		return nil, err
	}
	streaming, err := o.plugin.prepareStreamingOptions(ctx, replication, start.LSN)
	if err != nil {
		return nil, err
	}
	charset, err := requestRawText(ctx, replication)
	if err != nil {
		return nil, err
	}

	arguments := append(o.plugin.pluginArguments(binary), streaming...)
	err = pglogrepl.StartReplication(ctx, replication, server.QuoteName(o.slot.Name), start.LSN, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication, PluginArgs: slicesx.Map(arguments, charset.FromUTF8),
	})
	if err != nil {
		return nil, server.Classify(err, fmt.Sprintf("reading slot %s", o.slot.Name))
	}

	st := o.newStream(replication, ct, start)
	st.monitor.walEnd.Store(uint64(h.Server.LSN)) // or a batch before the first poll would reset the lag
	st.monitor.withoutStreaming = streaming == nil
	st.decoder.Binary = binary
	st.decoder.Charset = charset
	st.feedbackEvery = interval

	if last, _ := o.failover.published.Begin(memory); last.Timeline == start.Timeline {
		st.published = last.LSN
	}
	st.promotedAt = h.PromotedAt()
	st.reported = slotState.ConfirmedFlush
	st.flushed.Store(uint64(slotState.ConfirmedFlush))

	return st, st.monitor.gatePoller.poll(ctx, conn)
}

// newStream returns a stream that starts at the position at.
func (o *opener) newStream(conn *pgconn.PgConn, ct *capture.Tracker, at server.Position) *stream {
	now := time.Now()
	sameServer := server.PinToPosition(o.dialer.Settings, at)

	decoder := ct.NewDecoder(sameServer)
	decoder.TempDir = o.TempDir
	decoder.End = at.LSN
	decoder.TextOnly = &o.plugin.textOnly
	decoder.Unstreamed = &o.plugin.streamingOffUntil

	m := &monitor{
		conn: sameServer, log: o.Logger, tracker: ct, plugin: o.plugin, warnings: &o.warnings,
		slotName: o.slot.Name, checkSlot: o.slot.NewWatch(), horizon: &horizonWatch{server: at},
	}
	m.answeredAt.Store(&now)
	o.horizon.Store(m.horizon) // the last stream's horizon may be of another server

	st := &stream{
		pipeline: o.Pipeline, log: o.Logger, plugin: o.plugin, failover: o.failover,
		conn: conn, pacer: coalesce.NewPacer(conn.Conn()), decoder: decoder, skipped: ct.Skipped, monitor: m, serverVersion: ct.ServerVersion,
		at: at, reported: at.LSN, reportedAt: now, receivedAt: now, opened: now, feedbackEvery: feedbackEvery,
		isDecoding: func(ctx context.Context) (bool, error) {
			return isWalsenderDecoding(ctx, sameServer, server.BackendPID(conn))
		},
		requests: make(chan batchRequest), confirm: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	st.confirmed.Store(uint64(at.LSN))
	st.flushed.Store(uint64(at.LSN))
	st.reached.Store(uint64(at.LSN))
	st.received.Store(-1)

	// These parts call back into the stream.
	ct.ConfirmedLSN = st.confirmedLSN
	m.gatePoller = &gatePoller{
		gate: &st.gate, server: sameServer, log: o.Logger, checkpoint: st.confirmedLSN, sendFeedback: st.requestFeedback,
	}
	st.watchdog = &watchdog{
		conn: sameServer, server: conn.Conn().RemoteAddr(), node: o.Node,
		silence: func() time.Duration { return min(st.timeSinceLastMessage(), m.timeSinceResponse()) },
	}
	return st
}

// startGoroutines starts the stream's goroutine and those that watch the servers. They outlive ctx
// and run until Close.
func (o *opener) startGoroutines(ctx context.Context, st *stream, own server.Identity) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	abort := func(err error) {
		cancel(err)
		st.interruptRead()
	}
	st.cancel = cancel
	st.monitor.abort = abort
	st.watchdog.abort = abort

	reached := func() pglogrepl.LSN { return pglogrepl.LSN(st.reached.Load()) }
	hosts := &slot.HostWatch{
		Slot: o.slot, Settings: o.dialer.Settings, Log: o.Logger,
		Own: own, PromotedAt: st.promotedAt, Flushed: st.flushedLSN,
	}

	go st.run(ctx)
	st.watchers.Go(func() { st.monitor.pollServerUntilCanceled(ctx, reached) })
	st.watchers.Go(func() { st.watchdog.run(ctx) })
	st.watchers.Go(func() { o.watchAddress(ctx, own, abort) })
	st.watchers.Go(func() { hosts.Run(ctx, &o.warnings.hosts) })
}

// watchAddress ends a stream once the URL no longer leads to its server.
func (o *opener) watchAddress(ctx context.Context, own server.Identity, abort func(error)) {
	probe := func(ctx context.Context) (redial.Server, error) { return o.dialer.ProbeAddress(ctx, own) }
	report := func(why error) { o.addressProblem.Store(&why) }

	if err := redial.Watch(ctx, probe, report); err != nil {
		abort(err)
	}
}
