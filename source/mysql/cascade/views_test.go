package cascade

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

func positionAt(t *testing.T, transaction int) binlog.Position {
	t.Helper()
	at, err := binlog.ParsePosition(source.Position(fmt.Sprint("mariadb:0-1-", transaction)))
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func newOpenPool(flavour string) *pool {
	info := server.Info{Flavour: flavour, GTID: true}
	return newPool(server.Pinned{Server: info}, time.Second, &gate{insists: true, server: info})
}

// addView adds a view without a connection. It shows the changes up to seen, and none beyond end.
func (p *pool) addView(seen uint64, end binlog.Position) {
	p.views = append(p.views, &view{seen: seen, end: end, opened: time.Now(), expires: time.Now().Add(viewLifetime)})
}

func TestPool_TakesOnlyViewWithinBothBoundaries(t *testing.T) {
	for _, c := range []struct {
		name   string
		needed uint64
		before int
		age    time.Duration
		takes  bool
	}{
		{"within both", 5, 10, 0, true},
		{"the memory begins too late", 6, 10, 0, false},
		{"the view may show the change", 5, 9, 0, false},
		{"expired", 5, 10, viewLifetime, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newOpenPool(server.MySQL)
			p.addView(5, positionAt(t, 10))
			<-time.After(c.age)

			if got := p.take(c.needed, positionAt(t, c.before)) != nil; got != c.takes {
				t.Errorf("%s: got a view: %t, want %t", c.name, got, c.takes)
			}
		})
	}
}

func TestPool_KeepsViewsThatLaggingStreamWillNeed(t *testing.T) {
	for flavour, want := range map[string][]uint64{server.MySQL: {3, 4}, server.MariaDB: {2, 3, 4}} {
		p := newOpenPool(flavour)
		for i := 1; i <= maxViews; i++ {
			p.addView(uint64(i), positionAt(t, 10*i))
		}

		p.advance(watermark{number: 9, at: positionAt(t, 35)})
		if _, wanted := p.beginOpening(); wanted {
			t.Errorf("%s: got a fifth view, want at most four", flavour)
		}

		p.removeSpentViews()
		if got := slicesx.Map(p.views, func(v *view) uint64 { return v.seen }); !slices.Equal(got, want) {
			t.Errorf("%s: got the views %v, want %v", flavour, got, want)
		}
		if got := p.advance(watermark{number: 9, at: positionAt(t, 35)}); got != want[0] {
			t.Errorf("%s: got a memory from change %d on, want %d", flavour, got, want[0])
		}
	}
}

func TestPool_ShowsNoViewThatBecameUselessWhileItOpened(t *testing.T) {
	p := newOpenPool(server.MySQL)
	p.advance(watermark{number: 1, at: positionAt(t, 10)})
	m, _ := p.beginOpening()

	p.advance(watermark{number: 2, at: positionAt(t, 11), needed: 2})
	p.endOpening(&view{seen: m.number}, nil)

	if got, _ := p.describe(); got != 0 {
		t.Errorf("got %d views, want none", got)
	}
}

func TestPool_EndsUsedViewAfterItsRoundOnceAnotherIsReady(t *testing.T) {
	p := newOpenPool(server.MariaDB)
	p.addView(1, positionAt(t, 10))
	p.addView(2, positionAt(t, 20))

	wantSpent := func(when string, want int) {
		t.Helper()
		if got := len(p.removeSpentViews()); got != want {
			t.Errorf("%s: got %d ended views, want %d", when, got, want)
		}
	}
	use := func() {
		v := p.take(0, positionAt(t, 10))
		v.lockedSince = time.Now()
		p.giveBack(v, false)
	}

	use()
	p.advance(watermark{number: 3, at: positionAt(t, 15)})
	wantSpent("before the stream has reached the other view", 0)

	p.advance(watermark{number: 4, at: positionAt(t, 20)})
	use()
	wantSpent("during a round", 0)

	p.advance(watermark{number: 5, at: positionAt(t, 21)})
	wantSpent("after the round", 1)
}

func TestMemory_ShrinksToWhatNoViewShows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := delta{total: new(usage)}
		child := &table{}
		one := row{{Kind: source.Int, Bytes: []byte("1")}}

		for number := uint64(1); number <= 3; number++ {
			m.remember(child, nil, one, number)
			<-time.After(segmentSpan)
			m.shrink(number, 0)
		}

		m.shrink(3, 2)
		if m.bytes != one.size() || m.total.bytes != m.bytes {
			t.Errorf("got %d bytes of %d in all, want one row", m.bytes, m.total.bytes)
		}
	})
}
