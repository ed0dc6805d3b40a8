package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// pipelineTick is longer than the time between two checkpoints.
const pipelineTick = time.Second

// touchingRouter makes a change to an item touch its lines, which only a query can identify.
type touchingRouter struct{ router }

func (r touchingRouter) Append(
	dst []kafkasync.Message, buf *route.Buffer, c *source.Change,
) ([]kafkasync.Message, error) {
	if c.New != nil {
		buf.TouchQueries.Add(route.TouchQuery{
			Table: sourcetest.Lines,
			Where: fmt.Sprintf("(order_id = %s)", c.New[0].Bytes),
		})
	}
	return r.router.Append(dst, buf, c)
}

func (touchingRouter) HasTouchRules() bool            { return true }
func (touchingRouter) IsUnpublishedTable(string) bool { return false }

func (touchingRouter) TablesRepublishedByChangeTo(table string) []string {
	if table == sourcetest.Items {
		return []string{sourcetest.Lines}
	}
	return nil
}

func (touchingRouter) CombineTouchQueries(l *route.TouchQuerySet) []route.TouchQuery {
	return new(route.Router).CombineTouchQueries(l)
}

func TestCheckpoint_QueuesBackfillOfRelatedRowsBeforeCommittingPosition(t *testing.T) {
	for name, refused := range map[string]error{
		"as backfills": nil, "as gaps, if no backfill can be queued": errors.New("too many backfills"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
				c.covered = []source.Coverage{{Table: sourcetest.Items}, {Table: sourcetest.Lines}}
				var stored []string
				p, err := pipeline.New(pipeline.Config{
					Name: "shop", Source: db, OpenSink: sinkFunc(accept).open, Router: touchingRouter{},
					Logger: discardLogger(),
					QueueTouchQuery: func(_ context.Context, l route.TouchQuery) error {
						if refused == nil {
							stored = append(stored, l.Table+" "+l.Where)
						}
						return refused
					},
				})
				if err != nil {
					t.Fatal(err)
				}

				r := &backgroundRun{db: db, cluster: c}
				r.run(t, p)
				synctest.Wait()

				last := db.EndPosition()
				c.gaps = nil // those of the rows that exist at the first start
				c.onCommits = func(at source.Position) {
					if at != last && len(stored)+len(c.gaps) == 0 {
						t.Errorf("got a checkpoint at %s, want the touched rows stored first", at)
					}
				}

				db.Commit(insert(7))
				sleep(pipelineTick)
				db.Commit(insert(8))
				sleep(pipelineTick)

				if r.position() != db.EndPosition() {
					t.Errorf("got the position %s, want %s", r.position(), db.EndPosition())
				}
				want := []string{sourcetest.Lines + " (order_id = 7)", sourcetest.Lines + " (order_id = 8)"}
				if refused == nil && !slices.Equal(stored, want) {
					t.Errorf("got the lookups %q, want %q", stored, want)
				}
				if refused != nil &&
					(len(c.gaps) != 2 || c.gaps[1].Table != sourcetest.Lines || c.gaps[1].To != db.EndPosition()) {
					t.Errorf("got the gaps %+v, want one of the lines for each of the two changes", c.gaps)
				}

				if _, err := r.stop(); !errors.Is(err, errDone) {
					t.Error(err)
				}
			})
		})
	}
}

// gapSource is a source that finds a gap whenever it is opened.
type gapSource struct {
	*sourcetest.Memory

	kind source.GapKind
}

func (s gapSource) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	gaps := []source.Gap{{Table: sourcetest.Items, From: "1", To: "2", Cause: "lost", Kind: s.kind}}
	if err := memory.SaveCapturedTables(ctx, memory.CapturedTables(), gaps); err != nil {
		return nil, err
	}
	return s.Memory.Open(ctx, from, memory)
}

func TestMissedChanges_AreAlsoRecordedForRelatedTables(t *testing.T) {
	for kind, want := range map[source.GapKind]source.GapKind{
		source.GapMigration: source.GapMissed, source.GapColumns: source.GapColumns, source.GapCascade: source.GapCascade,
	} {
		t.Run(string(kind), func(t *testing.T) { testGapOfRelatedTable(t, kind, want) })
	}
}

func testGapOfRelatedTable(t *testing.T, kind, want source.GapKind) {
	synctest.Test(t, func(t *testing.T) {
		db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
		c.covered = []source.Coverage{{Table: sourcetest.Items}, {Table: sourcetest.Lines}}
		c.position = db.EndPosition()
		if _, err := db.PrepareFirstStart(t.Context(), c.grant()); err != nil {
			t.Fatal(err)
		}

		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: gapSource{db, kind}, OpenSink: sinkFunc(accept).open,
			Router: touchingRouter{}, Logger: discardLogger(),
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &backgroundRun{db: db, cluster: c}
		r.run(t, p)
		synctest.Wait()

		if len(c.gaps) != 2 || c.gaps[0].Table != sourcetest.Items || c.gaps[1].Table != sourcetest.Lines ||
			c.gaps[1].From != "1" || c.gaps[1].To != "2" {
			t.Fatalf("got the gaps %+v, want that of the items, and the same of their lines", c.gaps)
		}
		if g := c.gaps[1]; g.Kind != want || g.Routine() != (g.Since == time.Now().Unix()) {
			t.Errorf("got %+v, want the kind %q, with the time if that is routine", g, want)
		}

		if _, err := r.stop(); !errors.Is(err, errDone) {
			t.Error(err)
		}
	})
}

// manyTouches is a router for which each change touches rows of both tables.
type manyTouches struct{ touchingRouter }

func (m manyTouches) Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	buf.TouchQueries.Add(route.TouchQuery{Table: sourcetest.Items, Where: "(id = 1)"})
	return m.touchingRouter.Append(dst, buf, c)
}

func TestTouch_RecordsGapOfEachTableWhoseBackfillIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
		c.covered = []source.Coverage{{Table: sourcetest.Items}, {Table: sourcetest.Lines}}
		asked := 0
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: db, OpenSink: sinkFunc(accept).open, Router: manyTouches{}, Logger: discardLogger(),
			QueueTouchQuery: func(context.Context, route.TouchQuery) error {
				asked++
				return errors.New("too many backfills")
			},
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &backgroundRun{db: db, cluster: c}
		r.run(t, p)
		synctest.Wait()

		c.gaps = nil
		db.Commit(insert(7))
		sleep(pipelineTick)
		synctest.Wait()

		if asked != 2 || len(c.gaps) != 2 {
			t.Errorf("got %d requests and the gaps %+v, want a request and a gap for each table", asked, c.gaps)
		}

		if _, err := r.stop(); !errors.Is(err, errDone) {
			t.Error(err)
		}
	})
}
