package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
)

// documentConn implements documents.Conn.
type documentConn struct{ *reader }

// NewLoader returns a loader of documents; it does not connect. checkpoint returns the committed position of the pipeline, or "" if any
// primary will do.
func (s *Source) NewLoader(checkpoint func() source.Position) source.Loader {
	return s.newLoader(checkpoint)
}

func (s *Source) newLoader(checkpoint func() source.Position) *documents.Loader[*documentConn] {
	return documents.New(documents.Database[*documentConn]{Connect: s.connectToLoad, Watch: s.watchCommits, Explain: s.explain, Selector: s.selector}, checkpoint)
}

// connectToLoad connects to the first server of the URL that accepts writes and has all transactions of the checkpoint.
func (s *Source) connectToLoad(ctx context.Context, checkpoint source.Position) (*documentConn, error) {
	var best error
	for _, host := range s.to.hosts {
		session, err := s.try(ctx, host)
		if err == nil {
			keys := &Source{cfg: s.cfg, to: s.to, security: s.security, application: s.application, selector: documents.KeyColumns{Selector: s.selector}}
			c := &documentConn{&reader{source: keys, session: session, plans: map[string]*plan{}}}
			if err = c.setUp(ctx, checkpoint); err == nil {
				return c, nil
			}
			session.close()
		}
		if best == nil || !kafkasync.Unreachable(err) {
			best = err
		}
	}
	return nil, best
}

// setUp makes the session read like that of a backfill, with a limit on each statement. It refuses a server that is not the checkpoint's.
func (c *documentConn) setUp(ctx context.Context, checkpoint source.Position) error {
	belongs, err := c.Belongs(ctx, checkpoint)
	if err != nil {
		return err
	}
	if !belongs {
		return faults.Wait(fmt.Sprintf("the server at %s lacks transactions that were published, "+
			"so it is not the server whose binlog is being read", c.session.server.host),
			fmt.Sprintf("if a failover is in progress, wait for it to finish; otherwise add the primary to source.%s.url", c.source.cfg.Flavour))
	}
	own := fmt.Sprintf("max_execution_time = %d", documents.Timeout.Milliseconds())
	if c.source.mariaDB() { // it would turn a long list into a subquery, and may then read the whole table
		own = fmt.Sprintf("max_statement_time = %g, in_predicate_conversion_threshold = 0", documents.Timeout.Seconds())
	}
	for _, setting := range append(c.source.readSettings(), "SESSION "+groupConcatSetting+", "+sqlModeSetting()+", "+own) {
		if _, err := ask(ctx, c.session.conn, "preparing to load documents", "SET "+setting); err != nil {
			return err
		}
	}
	return nil
}

// Belongs implements documents.Conn. An old primary either lacks transactions of the new one, or has become its read-only replica.
func (c *documentConn) Belongs(ctx context.Context, checkpoint source.Position) (bool, error) {
	if checkpoint == "" {
		return true, nil
	}
	at, err := parsePosition(checkpoint)
	switch {
	case err != nil:
		return false, err
	case (at.kind == kindMariaDB) != c.source.mariaDB():
		return false, nil
	case at.kind == kindFile:
		return at.file.server == c.session.server.uuid, nil
	case len(c.source.to.hosts) > 1:
		rows, err := c.session.askTexts(ctx, "checking whether the server accepts writes", "SELECT @@global.read_only")
		if err != nil || refusesWrites(rows[0][0]) {
			return false, err
		}
	}
	return c.session.holds(ctx, c.source.mariaDB(), at)
}

// someKeys returns the keys of the first rows of a table.
func (c *documentConn) someKeys(ctx context.Context, table string, limit int) (keys []documents.Key, err error) {
	var b source.Batch
	_, err = c.Next(ctx, source.Page{Table: table, Limit: limit}, &b)
	for _, row := range b.Changes {
		keys = append(keys, row.New)
	}
	return keys, err
}

// commitWatch asks a server whether other sessions see some commits.
type commitWatch struct {
	commits []source.Commit // each has a position

	// What the earlier questions have found on one server.
	server string
	waits  *acknowledgements
	end    *end
}

// watchCommits implements documents.Database.Watch.
func (s *Source) watchCommits(commits []source.Commit) documents.Question[*documentConn] {
	w := &commitWatch{}
	for i, c := range commits {
		if c.Pos != "" && (i == 0 || c.Pos != commits[i-1].Pos) {
			w.commits = append(w.commits, c)
		}
	}
	if len(w.commits) == 0 {
		return nil
	}
	return func(ctx context.Context, c *documentConn) (documents.Answer, error) {
		if identity := c.session.server.identity; identity != w.server {
			w.server, w.waits, w.end = identity, nil, nil
		}
		switch {
		case s.mariaDB():
			return w.askMariaDB(ctx, c.session)
		case c.session.server.gtid:
			return w.askGTIDs(ctx, c.session)
		}
		return w.askWaits(ctx, c.session)
	}
}

// askGTIDs asks a MySQL about each transaction. One that commits between the two questions looks lacked, until the next time.
func (w *commitWatch) askGTIDs(ctx context.Context, c *session) (a documents.Answer, err error) {
	done, err := c.committed(ctx, false)
	if err != nil {
		return a, err
	}
	for _, commit := range w.commits {
		if id, err := gtid.ParseSet(commit.Pos); err == nil && !done.set.Contains(id) { // else it is from before the server had GTIDs
			a.Lacked = append(a.Lacked, commit)
		}
	}
	if len(a.Lacked) == 0 {
		return a, nil
	}
	committing, err := c.committing(ctx)
	a.Running = slices.ContainsFunc(a.Lacked, func(commit source.Commit) bool {
		return slices.ContainsFunc(committing, func(id string) bool { return strings.HasPrefix(id, commit.Pos+"#") })
	})
	return a, err
}

// askWaits asks a MySQL without GTIDs, which shows only how many groups of commits wait for a replica. Those of the first question have to
// end, and the group that may be in the log behind them.
func (w *commitWatch) askWaits(ctx context.Context, c *session) (documents.Answer, error) {
	now, err := c.acknowledged(ctx)
	if err != nil {
		return documents.Answer{}, err
	}
	if w.waits == nil {
		w.waits = &now
	}
	return documents.Answer{Running: now.waiting > 0 && now.ended <= w.waits.ended+w.waits.waiting}, nil
}

// askMariaDB waits until a MariaDB has committed all that its log held at the first question. It does not show which GTIDs are committed.
func (w *commitWatch) askMariaDB(ctx context.Context, c *session) (a documents.Answer, err error) {
	// While commits wait for a replica that is away, the question for the end of the log would hang, and keep a connection.
	now, err := c.acknowledged(ctx)
	if err != nil {
		return a, err
	}
	stuck := now.waiting > 0 && (w.waits == nil || now.ended == w.waits.ended)
	if w.waits = &now; stuck {
		return documents.Answer{Running: true}, nil
	}
	_, history, replicated, err := c.lacks(ctx, gtid.MariaPosition{})
	if err != nil {
		return a, err
	}
	for _, commit := range w.commits {
		if id, err := gtid.ParseMariaPosition(commit.Pos); err == nil && len(history.Lacks(id)) > 0 && !replicated.Reached(id) {
			a.Lacked = append(a.Lacked, commit)
		}
	}
	if w.end == nil {
		file, at, err := c.logEnd(ctx, true)
		if err != nil {
			return a, err
		}
		w.end = &end{at: place{kind: kindMariaDB}, file: file, offset: at}
	}
	done, err := c.committed(ctx, true)
	a.Running = !done.includes(w.end)
	return a, err
}
