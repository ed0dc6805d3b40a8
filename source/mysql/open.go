package mysql

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Open starts reading the binlog after a position. It fails if the server never reached the
// position, or has purged the binlog that follows it.
func (s *Source) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	at, err := resume.ParseCheckpoint(s.dialer, from)
	if err != nil {
		return nil, err
	}

	st, err := s.open(ctx, at, memory)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}

	return st, nil
}

func (s *Source) open(ctx context.Context, checkpoint binlog.Position, memory source.PipelineState) (*stream, error) {
	from, err := s.resumer.FindStart(ctx, checkpoint, memory)
	if err != nil {
		return nil, err
	}
	c := from.Session
	defer c.Close()

	listed, err := capture.List(ctx, c, s.selector)
	if err != nil {
		return nil, err
	}

	stored, err := definition.Load(memory)
	if err != nil {
		return nil, err
	}

	after, err := resume.PositionWithUnloggedGTIDs(ctx, c, from.Role, from.At)
	if err != nil {
		return nil, err
	}
	reread, err := s.findRereadStart(ctx, from, checkpoint)
	if err != nil {
		return nil, err
	}
	d, err := s.dumps.Start(ctx, c, *cmp.Or(reread, &after))
	if err != nil {
		return nil, err
	}

	st := s.newStream(from, d, memory, listed, stored)
	st.cursor.reread = reread

	// The start position can differ from the stored checkpoint after a failover, or if the server
	// executed transactions without logging them. Report it as new, so that the pipeline stores it.
	st.cursor.moved = from.At.WithReread(reread).Encode() != checkpoint.Encode()

	err = st.syncStoredTables(ctx, listed)
	if err == nil {
		err = s.followCascades(ctx, st, c, stored)
	}
	if err != nil {
		d.Close()
		return nil, err
	}

	st.history.ForgetUnneeded()
	if from.Origin.Server != st.serverID {
		st.history.SuspectAll()
	}

	tables := slices.DeleteFunc(listed.Tables, st.coverage.ReserveTopicOrSkip)
	s.tables.Store(&tables)
	s.streamServer.Store(new(s.dialer.Pin(c)))
	s.resumer.ForgetLoss()

	st.rememberStart(from, listed.End)
	st.startMonitor(ctx)
	return st, nil
}

// syncStoredTables brings what Raft holds about the tables up to date with the rules and the
// server, before the binlog is read.
func (s *stream) syncStoredTables(ctx context.Context, listed *capture.Listing) error {
	defer s.catalog.Close()

	if err := s.history.Start(ctx, listed.Tables, listed.End); err != nil {
		return err
	}
	if err := s.coverage.SyncWithConfigRules(ctx); err != nil {
		return err
	}

	_, err := s.flush(ctx, true)
	return err
}

// PrepareFirstStart records the tables that are captured from now on, and returns the end of the
// binlog. It creates nothing on the server.
func (s *Source) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (_ source.Position, err error) {
	defer func() { err = s.dialer.WithPipelineName(err) }()

	c, err := s.dialer.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()

	r, err := c.QueryRole(ctx)
	if err != nil {
		return "", err
	}
	if r.IsReadOnlyNonLoggingReplica() {
		return "", server.UnloggedChangesFault(c.Server.Host, r.DisabledLogVariable)
	}

	// Read the position before listing the tables, so that all rows of a table created in between
	// come after the position.
	at, err := c.CurrentPosition(ctx)
	if err != nil {
		return "", err
	}
	tables, err := catalog.CapturedNames(ctx, c, s.selector)
	if err != nil {
		return "", err
	}

	if !memory.ServerSetupStarted() {
		if err := memory.MarkServerSetupStarted(ctx); err != nil {
			return "", err
		}
	}

	defined, err := s.storeFirstDefinitions(ctx, c, memory, tables, at)
	if err != nil {
		return "", err
	}

	covered := capture.InitialCapturedTables(memory.CapturedTables(), tables)
	for some := range slices.Chunk(covered, maxDescribedTables) {
		if err := s.skipUnpublishableTables(ctx, c, defined, some, at.Encode()); err != nil {
			return "", err
		}
	}

	if err := memory.SaveCapturedTables(ctx, covered, nil); err != nil {
		return "", fmt.Errorf("storing the list of captured tables: %w", err)
	}

	binlog.Origin{FilePosition: binlog.UnreadOn(c.Server.UUID), Mark: r.Galera.MarkIfNeeded()}.Save(memory)
	return at.Encode(), nil
}

// storeFirstDefinitions stores the definitions for a stream that begins at a position. Those of an
// interrupted first start are for an earlier one.
func (s *Source) storeFirstDefinitions(ctx context.Context, c *server.Session, memory source.PipelineState, tables []string, at binlog.Position) (*history.Tables, error) {
	stored := definition.NewSet(memory)
	stored.SetWatchesCascades(s.cascades != nil) // none has been missed yet

	defined := history.New(stored, history.Options{
		MariaDB:  s.dialer.MariaDB,
		Selector: s.selector,
		Catalog:  &catalog.Client{Server: s.dialer.Pin(c)},
		Cursor:   &cursor{at: at, log: s.log},
		Log:      s.log,
	})
	if err := defined.Start(ctx, tables, at); err != nil {
		return nil, err
	}

	_, err := defined.Flush(ctx, true)
	return defined, err
}

// maxDescribedTables is how many tables are looked up together. Their results are held in memory.
const maxDescribedTables = 500

// skipUnpublishableTables marks the tables that cannot be published as skipped, before their first
// rows arrive. It asks the catalog why, because a definition does not show hidden columns.
func (s *Source) skipUnpublishableTables(ctx context.Context, c *server.Session, defined *history.Tables, covered []source.Coverage, at source.Position) error {
	t := newTableCache(defined, nil, nil)

	doubtful := slices.DeleteFunc(source.TablesOf(covered), func(table string) bool {
		info := defined.Latest(table)
		if info == nil {
			return false
		}

		_, err := t.buildDefinitionFromCatalog(info, table)
		return err == nil
	})
	catalog.PrefetchDescribe(ctx, c, doubtful)

	for i := range covered {
		if covered[i].Until != "" || !slices.Contains(doubtful, covered[i].Table) {
			continue
		}

		_, info, err := catalog.Describe(ctx, c, covered[i].Table)
		if err != nil {
			return err
		}
		if info == nil {
			continue
		}

		if _, err := t.buildDefinitionFromCatalog(info, covered[i].Table); t.shouldSkipTable(covered[i].Table, err) {
			s.captured.SkipTable(ctx, covered[i].Table, err)
			covered[i].Until = at
		}
	}

	return nil
}
