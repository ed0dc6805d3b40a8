package e2e_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// versionedIndex is a full-text index in its own database. It rejects older versions, and keeps the
// versions of deleted rows.
type versionedIndex struct{ *pgClient }

// A row is "healed" if a delay message changed it and no instant message has followed.
const indexSchema = `CREATE TABLE docs (id bigint PRIMARY KEY, content text, 
	version bigint NOT NULL, delayed boolean NOT NULL, healed boolean NOT NULL,
	words tsvector GENERATED ALWAYS AS (to_tsvector('simple', coalesce(content, ''))) STORED);
	CREATE INDEX ON docs USING gin (words); CREATE INDEX ON docs (version)`

func (v versionedIndex) write(ctx context.Context, all []rowWrite) (refused int, err error) {
	ids := make([]int64, len(all))
	rows := make([]*string, len(all))
	versions := make([]int64, len(all))
	delayed := make([]bool, len(all))
	for i, e := range all {
		ids[i], versions[i], delayed[i] = e.id, e.version, e.delayed
		if e.row != "" {
			rows[i] = new(e.row)
		}
	}

	written, err := v.exec(ctx, `INSERT INTO docs AS old (id, content, version, delayed, healed)
		SELECT id, content, version, delayed, delayed AND content IS NOT NULL 
		FROM unnest($1::bigint[], $2::text[], $3::bigint[], $4::boolean[]) 
			AS n (id, content, version, delayed) ORDER BY id
		ON CONFLICT (id) DO UPDATE
		SET content = excluded.content, version = excluded.version, delayed = excluded.delayed,
			healed = excluded.delayed AND (old.healed OR old.content IS DISTINCT FROM excluded.content)
		WHERE old.version <= excluded.version`, ids, rows, versions, delayed)
	return len(all) - int(written), err
}

func (v versionedIndex) truncate(ctx context.Context, version int64) error {
	_, err := v.exec(ctx,
		"UPDATE docs SET content = NULL, version = $1, delayed = false, healed = false WHERE version < $1", version)
	return err
}

// pgClient is a Postgres connection that reconnects after a failure.
type pgClient struct {
	url string

	mu   sync.Mutex
	conn *pgx.Conn
}

func (p *pgClient) use(ctx context.Context, do func(*pgx.Conn) error) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil || p.conn.IsClosed() {
		if p.conn, err = pgx.Connect(ctx, p.url); err != nil {
			return err
		}
	}
	return do(p.conn)
}

func (p *pgClient) exec(ctx context.Context, sql string, args ...any) (rows int64, err error) {
	err = p.use(ctx, func(conn *pgx.Conn) error {
		tag, err := conn.Exec(ctx, sql, args...)
		rows = tag.RowsAffected()
		return err
	})
	return rows, err
}

// redisCache keeps rows in Redis without versions: the last write wins.
type redisCache struct {
	redis *redisClient
	name  string
	load  func(ctx context.Context, ids []int64) (map[int64]string, error)
}

func (c *redisCache) key(id int64) string { return c.name + ":" + strconv.FormatInt(id, 10) }

func (c *redisCache) healed() string { return c.name + ":healed" }

// cacheScript tracks healed rows by the same rule as indexSchema.
const cacheScript = `local healed = ARGV[1]
for i = 2, #KEYS do
	local row, delayed = ARGV[2 * i - 2], ARGV[2 * i - 1]
	if row == '' then row = false end
	if delayed ~= 'true' then redis.call('SREM', healed, KEYS[i])
	elseif redis.call('GET', KEYS[i]) ~= row then redis.call('SADD', healed, KEYS[i]) end
	if row then redis.call('SET', KEYS[i], row) else redis.call('DEL', KEYS[i]) end
end`

func (c *redisCache) write(ctx context.Context, all []rowWrite) (refused int, err error) {
	keys, args := []string{c.healed()}, []string{c.healed()}
	for _, e := range all {
		keys = append(keys, c.key(e.id))
		args = append(args, e.row, strconv.FormatBool(e.delayed))
	}
	command := slices.Concat([]string{"EVAL", cacheScript, strconv.Itoa(len(keys))}, keys, args)
	_, err = c.redis.do(ctx, command...)
	return 0, err
}

// truncate checks every cached row against the primary, because the cache has no versions.
func (c *redisCache) truncate(ctx context.Context, _ int64) error {
	held, err := c.rows(ctx)
	if err != nil {
		return err
	}

	for ids := range slices.Chunk(slices.Sorted(maps.Keys(held)), 1000) {
		there, err := c.load(ctx, ids)
		if err != nil {
			return err
		}

		var gone []rowWrite
		for _, id := range ids {
			if _, ok := there[id]; !ok {
				gone = append(gone, rowWrite{id: id})
			}
		}
		if len(gone) == 0 {
			continue
		}
		if _, err := c.write(ctx, gone); err != nil {
			return err
		}
	}
	return nil
}

// rows returns the contents of the cache.
func (c *redisCache) rows(ctx context.Context) (map[int64]string, error) {
	all := map[int64]string{}
	for cursor := "0"; ; {
		answer, err := c.redis.do(ctx, "SCAN", cursor, "MATCH", c.name+":*", "COUNT", "1000")
		if err != nil {
			return nil, err
		}

		page := answer.([]any)
		var keys []string
		for _, key := range page[1].([]any) {
			if key != c.healed() {
				keys = append(keys, key.(string))
			}
		}

		if len(keys) > 0 {
			if answer, err = c.redis.do(ctx, append([]string{"MGET"}, keys...)...); err != nil {
				return nil, err
			}
			for i, row := range answer.([]any) {
				id, err := strconv.ParseInt(strings.TrimPrefix(keys[i], c.name+":"), 10, 64)
				if err != nil {
					return nil, err
				}
				if row != nil { // nil if deleted since the scan
					all[id] = row.(string)
				}
			}
		}

		cursor = page[0].(string)
		if cursor == "0" {
			return all, nil
		}
	}
}

// redisClient is a Redis connection that reconnects after a failure.
type redisClient struct {
	address string

	mu     sync.Mutex
	conn   net.Conn
	reader *bufio.Reader
}

// do sends a command and returns its answer: a string, an int64, a list of answers, or nil.
func (r *redisClient) do(ctx context.Context, args ...string) (answer any, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conn == nil {
		if r.conn, err = new(net.Dialer).DialContext(ctx, "tcp", r.address); err != nil {
			r.conn = nil
			return nil, err
		}
		r.reader = bufio.NewReader(r.conn)
	}

	var command strings.Builder
	fmt.Fprintf(&command, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(&command, "$%d\r\n%s\r\n", len(arg), arg)
	}

	if err = r.conn.SetDeadline(time.Now().Add(10 * time.Second)); err == nil {
		_, err = io.WriteString(r.conn, command.String())
	}
	if err == nil {
		answer, err = r.read()
	}
	if err != nil {
		err = errors.Join(fmt.Errorf("asking Redis: %w", err), r.conn.Close())
		r.conn = nil
	}
	return answer, err
}

func (r *redisClient) read() (any, error) {
	line, err := r.reader.ReadString('\n')
	if err != nil {
		return nil, err
	}

	kind := line[0]
	rest := strings.TrimSuffix(line[1:], "\r\n")
	switch kind {
	case '+':
		return rest, nil
	case '-':
		return nil, errors.New(rest)
	}

	n, err := strconv.ParseInt(rest, 10, 64)
	switch {
	case err != nil || kind == ':':
		return n, err
	case n < 0:
		return nil, nil //nolint:nilnil // what is not there is one of the answers
	case kind == '$':
		text := make([]byte, n+2)
		_, err := io.ReadFull(r.reader, text)
		return string(text[:n]), err
	}

	list := make([]any, n)
	for i := range list {
		if list[i], err = r.read(); err != nil {
			return nil, err
		}
	}
	return list, nil
}
