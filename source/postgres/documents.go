package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// documentConn implements documents.Conn.
type documentConn struct {
	*pages

	server place        // the checkpoint for which it was opened; zero if there was none
	row    source.Batch // holds the values of one document
}

// NewLoader returns a loader of documents; it does not connect. checkpoint returns the committed position of the pipeline, or "" if any
// primary will do.
func (s *Source) NewLoader(checkpoint func() source.Position) source.Loader {
	return s.newLoader(checkpoint)
}

func (s *Source) newLoader(checkpoint func() source.Position) *documents.Loader[*documentConn] {
	return documents.New(documents.Database[*documentConn]{Connect: s.connectToLoad, Watch: watchCommits, Explain: s.explain, Selector: s.selector}, checkpoint)
}

// connectToLoad opens a connection like that of a backfill, with limits on each statement.
func (s *Source) connectToLoad(ctx context.Context, checkpoint source.Position) (c *documentConn, err error) {
	c = &documentConn{}
	settings := s.conn.Copy()
	settings.ValidateConnect = withSessionSettings(pgconn.ValidateConnectTargetSessionAttrsPrimary)
	if checkpoint != "" {
		if c.server, err = resumeAt(checkpoint); err != nil {
			return nil, err
		}
		settings = onSameServer(settings, c.server)
	}
	maps.Copy(settings.RuntimeParams, map[string]string{
		"statement_timeout":               strconv.FormatInt(documents.Timeout.Milliseconds(), 10),
		"plan_cache_mode":                 "force_generic_plan", // the plan is the same for all keys
		"jit":                             "off",                // compiling takes longer than the statement
		"max_parallel_workers_per_gather": "0",
	})
	reader, err := (&Source{conn: settings, selector: documents.KeyColumns{Selector: s.selector}}).Read(ctx)
	if errors.Is(err, errOtherServer) || errors.Is(err, pgconn.ErrStandbyConnection) {
		_, found := kafkasync.FaultOf(err)
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait, What: "source.postgres.url does not point to the primary whose WAL is being read", Err: found.Err,
			Fix: "no action is needed during a failover; otherwise add the primary to source.postgres.url",
		}
	} else if err != nil {
		return nil, err
	}
	c.pages, _ = reader.(*pages)
	return c, nil
}

// Belongs implements documents.Conn. It need not ask: a primary keeps its timeline until it is restarted.
func (c *documentConn) Belongs(_ context.Context, checkpoint source.Position) (bool, error) {
	at, err := parsePosition(checkpoint)
	return at.system == c.server.system && at.timeline == c.server.timeline, err
}

// progressSQL reads which transactions are running, the next id that the server gives to one, and where its log ends. The age of an
// id is its distance to the next one; asking for the next one itself would use it up.
const progressSQL = `SELECT pg_current_snapshot()::text, age('3'::xid)::bigint + 3, pg_current_wal_insert_lsn()::text`

// progress is the answer to progressSQL. Ids have 32 bits, as in the log, and wrap around.
type progress struct {
	running   []uint32
	undecided uint32 // no transaction from this one on has ended
	next      uint32
	end       pglogrepl.LSN
}

// watchCommits implements documents.Database.Watch.
func watchCommits(commits []source.Commit) documents.Question[*documentConn] {
	if !slices.ContainsFunc(commits, func(c source.Commit) bool { return c.Xid != 0 }) {
		return nil
	}
	return func(ctx context.Context, c *documentConn) (documents.Answer, error) {
		const doing = "checking which transactions are running"
		row, err := askRow(ctx, c.conn.PgConn(), progressSQL, 3)
		if err != nil {
			return documents.Answer{}, classify(err, doing)
		}
		p, err := parseProgress(row[0], row[1], row[2])
		return p.about(commits), classify(err, doing)
	}
}

// parseProgress parses the columns of progressSQL. A snapshot is "10:20:10,14,15": the oldest running id, undecided, the running ones.
func parseProgress(snapshot, next, end string) (p progress, err error) {
	var ids []uint32
	for _, text := range append([]string{next}, strings.FieldsFunc(snapshot, func(r rune) bool { return r == ':' || r == ',' })...) {
		id, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return p, err
		}
		ids = append(ids, uint32(id))
	}
	if len(ids) < 3 {
		return p, fmt.Errorf("the server returned the malformed transaction snapshot %q; expected xmin:xmax:xip_list", snapshot)
	}
	p.next, p.undecided, p.running = ids[0], ids[2], ids[3:]
	p.end, err = pglogrepl.ParseLSN(end)
	return p, err
}

func (p progress) about(commits []source.Commit) (a documents.Answer) {
	for i, c := range commits {
		if c.Xid == 0 || i > 0 && c.Xid == commits[i-1].Xid {
			continue
		}
		at, _ := pglogrepl.ParseLSN(c.Pos) // 0 if there is none
		switch {
		case at >= p.end || int32(c.Xid-p.next) >= 0:
			a.Lacked = append(a.Lacked, c)
		case int32(c.Xid-p.undecided) >= 0 || slices.Contains(p.running, c.Xid):
			a.Running = true
		}
	}
	return a
}
