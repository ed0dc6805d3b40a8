// Package cascades measures "cascades: follow" on a server that does not log its cascades.
package cascades

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

const (
	childrenPerParent = 10
	minRows           = 5000
	topic             = "children"
)

// Cases is the benchmark.
type Cases struct {
	Rows  int
	Lasts time.Duration
}

// AddFlags declares the flags.
func (c *Cases) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&c.Rows, "cascade-rows", 1_000_000, "`rows` of the child table in the part cascades")
	flags.DurationVar(&c.Lasts, "cascade-for", 8*time.Second, "how `long` the application writes in each turn of the part cascades")
}

// Validate checks the flags.
func (c *Cases) Validate() error {
	if c.Rows < minRows || c.Lasts <= 0 {
		return fmt.Errorf("-cascade-rows must be at least %d, and -cascade-for positive", minRows)
	}
	return nil
}

// trial is one run of the benchmark, on a server of its own.
type trial struct {
	*Cases

	rig   *rig.Rig
	db    database.Server
	nodes int
}

// Measure deletes single parents, lets an application write with "follow" and "off", and at last
// deletes the parent of all rows.
func (c *Cases) Measure(ctx context.Context, r *rig.Rig) (_ string, err error) {
	db, err := database.StartWithUnloggedCascades(ctx, r.Source, r.TLS)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, db.Close(ctx)) }()

	t := &trial{Cases: c, rig: r, db: db}
	r.Progressf("filling a table with %d children", c.Rows)
	if err := errors.Join(t.fill(ctx), r.Admin.CreateTopics(ctx, topic)); err != nil {
		return "", err
	}

	var text strings.Builder
	text.WriteString("\n" + report.Header(fmt.Sprintf("cascades on %s, %d children", db.Labels().Server, c.Rows), "result"))

	for _, measure := range []func(context.Context) (string, error){t.measureDeletes, t.measureThroughput, t.measureHugeCascade} {
		row, err := measure(ctx)
		if err != nil {
			return "", fmt.Errorf("measuring cascades: %w", err)
		}
		text.WriteString(row)
	}
	return text.String(), nil
}

// fill gives each parent ten children. All children also belong to the only owner.
func (t *trial) fill(ctx context.Context) error {
	statements := []string{
		"CREATE TABLE owners (id int PRIMARY KEY)",
		"CREATE TABLE parents (id int PRIMARY KEY)",
		"CREATE TABLE children (id bigint PRIMARY KEY AUTO_INCREMENT, parent_id int, owner_id int, n int, " +
			"FOREIGN KEY (parent_id) REFERENCES parents (id) ON DELETE CASCADE, FOREIGN KEY (owner_id) REFERENCES owners (id) ON DELETE CASCADE)",
		"INSERT INTO owners VALUES (1)",
		"INSERT INTO parents VALUES (1)",
	}
	statements = append(statements, database.Doubling("INSERT INTO parents SELECT id + %d FROM parents ORDER BY id LIMIT %d", t.parents())...)

	for range childrenPerParent {
		statements = append(statements, "INSERT INTO children (parent_id, owner_id, n) SELECT id, 1, 0 FROM parents")
	}
	return t.db.Exec(ctx, append(statements, "ANALYZE TABLE children")...)
}

func (t *trial) parents() int { return t.Rows / childrenPerParent }

// withNode runs a new pipeline from the end of the binlog, with a value of the key cascades.
func (t *trial) withNode(ctx context.Context, cascades string, do func(*program.Kafkasync) error) (err error) {
	t.nodes++
	node, err := t.rig.NewKafkasync(ctx, program.Config{
		Name: fmt.Sprint("cascades_", t.nodes),
		Pipeline: program.Keys{
			"source":   t.db.Source(database.Name),
			"backfill": "off",
			"cascades": cascades,
			"tables":   []program.Keys{{"match": database.Name + ".children", "topic": topic, "shared": true, "delay": 0}},
		},
	})
	if err != nil {
		return err
	}

	if err := node.Start(ctx, "run"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Kill()) }()

	if _, err := awaitPipeline(ctx, node, func(p *api.Pipeline) bool { return p.State == "streaming" }); err != nil {
		return err
	}
	if err := t.rig.AwaitIdle(ctx); err != nil {
		return err
	}
	return do(node)
}

func awaitPipeline(ctx context.Context, node *program.Kafkasync, is func(*api.Pipeline) bool) (p api.Pipeline, err error) {
	err = node.Await(ctx, 50*time.Millisecond, func() (bool, error) {
		status, _ := node.Status(ctx) // fails until the node listens
		if len(status.Pipelines) == 0 {
			return false, nil
		}

		p = status.Pipelines[0]
		return is(&p), nil
	})
	return p, err
}

// measureHugeCascade deletes all rows through their owner.
func (t *trial) measureHugeCascade(ctx context.Context) (row string, err error) {
	err = t.withNode(ctx, "follow", func(node *program.Kafkasync) error {
		before, err := machine.PeakMemory(node.PID())
		if err != nil {
			return err
		}
		if err := t.db.Exec(ctx, "DELETE FROM owners"); err != nil {
			return err
		}

		p, err := awaitPipeline(ctx, node, func(p *api.Pipeline) bool { return p.Cascades.Followed+p.Cascades.Missed > 0 })
		if err != nil {
			return err
		}

		outcome := "followed"
		if p.Cascades.Missed > 0 {
			outcome = "left to a gap"
		}

		after, err := machine.PeakMemory(node.PID())
		row = report.Row("delete the parent of all children", fmt.Sprintf("%s after %d rows read; peak memory %.0f MB, %.0f MB before",
			outcome, p.Cascades.RowsRead, report.Megabytes(after), report.Megabytes(before)))
		return err
	})
	return row, err
}
