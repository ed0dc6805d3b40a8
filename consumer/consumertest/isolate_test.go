package consumertest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// badRows is a table with the rows from 0 to 999, and a copy of it.
type badRows struct {
	check   func(step string, id int) error // may be nil
	written map[int]bool
	loads   int
}

func (b *badRows) sync() consumer.Sync[int, int] {
	b.written = map[int]bool{}

	write := func(step string, id int) error {
		err := b.check(step, id)
		b.written[id] = err == nil
		return err
	}

	return consumer.Sync[int, int]{
		Table: "public.products", Isolate: true, KeepStale: true,
		Load: func(_ context.Context, ids []int) (map[int]int, error) {
			b.loads++
			found := map[int]int{}
			for _, id := range ids {
				if err := b.check("Load", id); err != nil {
					return nil, err
				} else if id < 1000 {
					found[id] = id
				}
			}
			return found, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int, int]) (err error) {
			for _, row := range found {
				err = errors.Join(err, write("Upsert", row.ID))
			}
			return err
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int]) (err error) {
			for _, row := range missing {
				err = errors.Join(err, write("Delete", row.ID))
			}
			return err
		},
	}
}

func TestIsolate_BadRowsBecomeDeadLetters(t *testing.T) {
	for name, tt := range map[string]struct {
		step   string
		ids    []int
		panics bool
	}{
		"Load fails":               {"Load", []int{7, 500}, false},
		"Load fails for the first": {"Load", []int{0}, false},
		"Load panics":              {"Load", []int{0, 7}, true},
		"Upsert panics":            {"Upsert", []int{7, 8}, true},
		"Delete panics":            {"Delete", []int{1003}, true},
	} {
		t.Run(name, func(t *testing.T) {
			rows := badRows{check: func(step string, id int) error {
				if step != tt.step || !slices.Contains(tt.ids, id) {
					return nil
				}
				if tt.panics {
					_ = tt.ids[len(tt.ids)+id]
				}
				return errors.New("cannot scan NULL")
			}}

			cfg := config()
			cfg.DeadLetters = "dead"

			consumertest.Run(t, cfg, rows.sync(), func(k *consumertest.Kafka) {
				k.Publish(bulkChange(1010)...)
				k.Pass(4 * time.Minute)

				k.WantCommitted("products", 1, 1010)
				if dead := k.DeadLetters(); len(dead) != len(tt.ids) || len(rows.written) != 1010-len(tt.ids) ||
					rows.written[tt.ids[0]] {
					t.Errorf("got %d dead letters and %d rows, want all rows but %v",
						len(dead), len(rows.written), tt.ids)
				}
			})
		})
	}
}

func TestIsolate_OutageFailsNoRow(t *testing.T) {
	errDown := errors.New("down")
	for name, tt := range map[string]struct {
		before, during int // rows
		fails          func(step string, id int) bool
		maxLoads       int // of one attempt
	}{
		"from the start":      {0, 1000, func(string, int) bool { return true }, 33},
		"one row":             {0, 1, func(string, int) bool { return true }, 1},
		"after some loads":    {5, 1000, func(string, int) bool { return true }, 4},
		"every existing row":  {5, 1010, func(step string, id int) bool { return step == "Load" && id < 1000 }, 4},
		"of the copy's store": {5, 1000, func(step string, _ int) bool { return step == "Upsert" }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			down := false
			rows := badRows{check: func(step string, id int) error {
				if down && tt.fails(step, id) {
					return errDown
				}
				return nil
			}}

			cfg := config()
			cfg.DeadLetters, cfg.BatchSize = "dead", 2000

			consumertest.Run(t, cfg, rows.sync(), func(k *consumertest.Kafka) {
				for id := range tt.before {
					k.Publish(changeInPartition1(id))
				}

				down = true
				rows.loads = 0
				k.Pass(time.Second)
				k.Publish(bulkChange(tt.during)...)
				k.Pass(4 * time.Minute)

				k.WantFailing("products", 1, errDown)
				attempts := k.Status().Partitions[1].Attempts
				if len(k.DeadLetters()) > 0 || rows.loads > attempts*tt.maxLoads {
					t.Errorf("got %d dead letters and %d loads in %d attempts, want no dead letter and few loads",
						len(k.DeadLetters()), rows.loads, attempts)
				}

				down = false
				k.Pass(time.Minute)
				k.WantCommitted("products", 1, int64(tt.before+tt.during))
			})
		})
	}
}
