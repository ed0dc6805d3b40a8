package mysql_test

import (
	"context"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// Reconnecting to a busy server would make it start over.
func TestSilence_TellsBusyThreadFromIdleOne(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int AUTO_INCREMENT PRIMARY KEY, body longtext)")
		p := db.startStream(t, columns{"t": nil})
		r := db.openReader(t, columns{"t": nil})

		must := func(busy bool, err error) bool {
			if err != nil {
				t.Fatal(err)
			}
			return busy
		}

		var work sync.WaitGroup
		defer work.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		work.Go(func() {
			for b := new(source.Batch); p.stream.Next(ctx, b) == nil; {
			}
		})

		eventually(t, func() bool { return !must(mysql.IsDumpBusy(ctx, r, p.stream)) })
		eventually(t, func() bool {
			db.run(t, "INSERT INTO t (body) VALUES (REPEAT('x', 8000000))")
			return must(mysql.IsDumpBusy(ctx, r, p.stream))
		})

		running := mysql.QueryCheck(r, p.stream)
		eventually(t, func() bool { return !must(running(ctx)) })
		work.Go(func() { _, _ = mysql.QueryOnReader(ctx, r, "SELECT SLEEP(60)") }) // ends with ctx
		eventually(t, func() bool { return must(running(ctx)) })
	})
}
