package mysql

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Open starts reading the binlog after a position. It fails if the server never reached the
// position, or has purged the binlog that follows it.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	at, err := s.parseCheckpoint(from)
	if err != nil {
		return nil, err
	}
	st, err := s.open(ctx, at, memory)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return st, nil
}

// parseCheckpoint parses the pipeline's checkpoint. If that fails, the checkpoint is assumed to
// date from when the pipeline's source was Postgres.
func (s *Source) parseCheckpoint(from source.Position) (position, error) {
	at, err := parsePosition(from)
	if err != nil {
		return position{}, s.withPipelineName(faults.DatabaseKindChangedFault(s.cfg.Flavour, string(from)))
	}
	return at, nil
}

func (s *Source) open(ctx context.Context, checkpoint position, memory source.PipelineState) (*stream, error) {
	checkpoint.origin = s.originOf(checkpoint, memory)
	c, at, verdict := s.proveContinuity(ctx, checkpoint, memory)
	if c != nil {
		defer c.close()
	}
	if err := verdict.Apply(ctx, memory, s.selector, checkpoint.encode()); err != nil {
		return nil, s.recordGapsIfBinlogLost(ctx, err, memory, checkpoint)
	}
	r, err := c.queryRole(ctx)
	if err != nil {
		return nil, err
	}
	if at, err = c.adaptToMember(ctx, r.galera, at); err != nil {
		return nil, err
	}
	if r.isReadOnlyNonLoggingReplica() {
		return nil, unloggedChangesFault(c.server.host, r.disabledLogVariable)
	}
	if err := s.detectBinlogTruncation(ctx, c, memory, at); err != nil {
		return nil, err
	}
	listed, err := s.listTablesAndBinlogEnd(ctx, c)
	if err != nil {
		return nil, err
	}
	after, err := c.positionWithUnloggedGTIDs(ctx, r, at)
	if err != nil {
		return nil, err
	}
	d, err := s.startDump(ctx, c.server, after)
	if err != nil {
		return nil, err
	}
	registry := s.newCapturedTableTracker(memory, binlogServer{s, c.server}, at.encode(), listed)
	st := s.newStream(c.server, d, at, registry, r.semiSync)
	// The start position can differ from the stored checkpoint after a failover, or if the server
	// executed transactions without logging them. Report it as new, so that the pipeline stores it.
	st.decoder.moved = at.encode() != checkpoint.encode()
	err = registry.syncWithConfigRules(ctx, at)
	st.catalog.close()
	if err != nil {
		d.close()
		return nil, err
	}
	tables := slices.DeleteFunc(listed.tables, func(table string) bool { return registry.willSkipTable(table) })
	s.tables.Store(&tables)
	s.streamServer.Store(&c.server)
	s.lostAt = ""
	st.rememberStart(checkpoint, listed.end, r.galera)
	st.startMonitor(ctx)
	return st, nil
}

// PrepareFirstStart records the tables that are captured from now on, and returns the end of the
// binlog. It creates nothing on the server.
func (s *Source) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (_ source.Position, err error) {
	defer func() { err = s.withPipelineName(err) }()
	c, err := s.connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.close()
	r, err := c.queryRole(ctx)
	if err != nil {
		return "", err
	}
	if r.isReadOnlyNonLoggingReplica() {
		return "", unloggedChangesFault(c.server.host, r.disabledLogVariable)
	}
	// Read the position before listing the tables, so that all rows of a table created in between
	// come after the position.
	at, err := c.currentPosition(ctx)
	if err != nil {
		return "", err
	}
	tables, err := s.listCapturedTables(ctx, c)
	if err != nil {
		return "", err
	}
	if !memory.ServerSetupStarted() {
		if err := memory.MarkServerSetupStarted(ctx); err != nil {
			return "", err
		}
	}
	covered := initialCapturedTables(memory.CapturedTables(), tables)
	c.prefetch(ctx, tables, describeSQL)
	if err := s.skipUnpublishableTables(ctx, c, covered, at.encode()); err != nil {
		return "", err
	}
	if err := memory.SaveCapturedTables(ctx, covered, nil); err != nil {
		return "", fmt.Errorf("storing the list of captured tables: %w", err)
	}
	origin{filePosition{c.server.uuid, unreadFile, firstOffset}, r.galera.markIfNeeded()}.save(memory)
	return at.encode(), nil
}

// skipUnpublishableTables marks the tables that cannot be published as skipped, before their first
// rows arrive.
func (s *Source) skipUnpublishableTables(ctx context.Context, c *session, covered []source.Coverage, at source.Position) error {
	t := newTableCache(s.mariaDB(), s.selector, nil, nil)
	for i := range covered {
		schema, table := source.SplitName(covered[i].Table)
		info, err := c.describe(ctx, schema, table)
		if err != nil {
			return err
		}
		if info == nil || covered[i].Until != "" {
			continue
		}
		if _, err := t.buildDefinitionFromCatalog(info, covered[i].Table); t.shouldSkipTable(covered[i].Table, err) {
			s.skipped.setReasonAndLogIfNew(ctx, s.log, covered[i].Table, err)
			covered[i].Until = at
		}
	}
	return nil
}
