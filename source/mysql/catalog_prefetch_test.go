package mysql_test

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

type writeCounter struct{ atomic.Int64 }

func (c *writeCounter) Write(p []byte) (int, error) {
	c.Add(1)
	return len(p), nil
}

// countRequests returns the address of a proxy that counts its clients' writes.
func countRequests(t *testing.T, server string, requests *writeCounter) string {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			to, err := new(net.Dialer).DialContext(t.Context(), "tcp", server)
			if err != nil {
				continue
			}

			go func() {
				_, _ = io.Copy(io.MultiWriter(requests, to), client)
				_ = to.Close()
			}()
			go func() {
				_, _ = io.Copy(client, to)
				_ = client.Close()
			}()
		}
	}()

	return listener.Addr().String()
}

func TestCatalog_TakesNoRoundTripPerTable(t *testing.T) {
	tier.Set(t, tier.MySQL)
	for name, server := range map[string]func(testing.TB) *devstack.MySQL{
		"MySQL":   devtest.MySQL,
		"MariaDB": devtest.MariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			p := newCheckTarget(t, server(t))
			requests := &writeCounter{}
			proxy := countRequests(t, p.server.Addr(), requests)
			p.cfg.URL = strings.Replace(p.cfg.URL, p.server.Addr(), proxy, 1)
			p.options.Backfill = true
			p.execAsRoot(t, fmt.Sprintf("REVOKE SELECT ON %s.* FROM %s; GRANT INSERT ON products TO %[2]s", p.database, p.user))

			addTablesAndCount := func(n int) int64 {
				for range n {
					table := fmt.Sprint("t", len(p.rules.payload))
					p.execAsRoot(t,
						fmt.Sprintf("CREATE TABLE %s (id INT PRIMARY KEY); GRANT SELECT ON %[1]s TO %s", table, p.user))
					p.rules.payload[p.table(table)] = nil
				}

				// The statements that follow a failed one still get their own results.
				unreadable := slices.DeleteFunc(p.check(t), func(f kafkasync.Finding) bool { return f.ID != "M34" })
				if len(unreadable) != 1 || !strings.Contains(unreadable[0].What, "products") {
					t.Errorf("got %+v, want one finding, about products", unreadable)
				}

				s, err := mysql.New(p.cfg, mysql.Options{
					Selector: p.rules, Logger: slog.New(slog.DiscardHandler), Pipeline: "shop",
				})
				if err == nil {
					_, err = s.PrepareFirstStart(t.Context(), sourcetest.NewState())
				}
				if err != nil {
					t.Fatal(err)
				}

				return requests.Swap(0)
			}

			few := addTablesAndCount(3)
			many := addTablesAndCount(60)
			if many-few >= 30 {
				t.Errorf("got %d requests for 4 tables and %d for 64, want fewer than 30 more", few, many)
			}
		})
	}
}
