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
			p := newPool(server.Pinned{}, time.Second)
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
		p := newPool(server.Pinned{Server: server.Info{Flavour: flavour}}, time.Second)
		for i := 1; i <= maxViews; i++ {
			p.addView(uint64(i), positionAt(t, 10*i))
		}

		p.advance(mark{9, positionAt(t, 35)}, 0)
		if _, wanted := p.beginOpening(); wanted {
			t.Errorf("%s: got a fifth view, want at most four", flavour)
		}

		p.removeSpentViews()
		if got := slicesx.Map(p.views, func(v *view) uint64 { return v.seen }); !slices.Equal(got, want) {
			t.Errorf("%s: got the views %v, want %v", flavour, got, want)
		}
		if got := p.advance(mark{9, positionAt(t, 35)}, 0); got != want[0] {
			t.Errorf("%s: got a memory from change %d on, want %d", flavour, got, want[0])
		}
	}
}

func TestPool_ShowsNoViewThatBecameUselessWhileItOpened(t *testing.T) {
	p := newPool(server.Pinned{}, time.Second)
	p.advance(mark{1, positionAt(t, 10)}, 0)
	m, _ := p.beginOpening()

	p.advance(mark{2, positionAt(t, 11)}, 2)
	p.endOpening(&view{seen: m.number}, nil)

	if got, _, _ := p.describe(); got != 0 {
		t.Errorf("got %d views, want none", got)
	}
}

func TestMemory_ShrinksToWhatNoViewShows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m memory
		child := &table{}
		one := row{{Kind: source.Int, Bytes: []byte("1")}}

		for number := uint64(1); number <= 3; number++ {
			m.remember(child, nil, one, number)
			<-time.After(segmentSpan)
			m.shrink(number, 0)
		}

		m.shrink(3, 2)
		if m.after != 2 || m.bytes != one.size() {
			t.Errorf("got %d bytes after change %d, want one row after change 2", m.bytes, m.after)
		}
	})
}
