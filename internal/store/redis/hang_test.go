package redis

import (
	"context"
	"net"
	"os"
	"syscall"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func TestWrapWithRemedy_GivesHungServerOneCause(t *testing.T) {
	k := &keyspace{client: goredis.NewClient(&goredis.Options{Addr: "cache:6379"})}
	defer k.Close()

	timeoutOnPort := func(port int) error {
		return &net.OpError{Op: "read", Net: "tcp", Source: &net.TCPAddr{Port: port}, Err: os.ErrDeadlineExceeded}
	}

	var all condition.Set
	for _, err := range []error{
		k.wrapWithRemedy("writing documents to", timeoutOnPort(1)),
		k.wrapWithRemedy("counting the documents in", timeoutOnPort(2)),
		k.wrapWithRemedy("reading from", goredis.ErrPoolTimeout),
		k.wrapWithRemedy("reading from", context.DeadlineExceeded),
		k.wrapWithRemedy("reading from", syscall.ECONNRESET),
		&condition.DocumentError{ID: "7", Err: k.wrapWithRemedy("writing documents to", os.ErrDeadlineExceeded)},
	} {
		for _, c := range condition.Of("", err) {
			c.Text = c.WithoutRowData()
			all = all.With(c)
		}
	}

	if len(all) != 1 || all[0].Headline() != "Redis at cache:6379 does not respond" || all[0].Detail == "" {
		t.Errorf("got %+v, want one condition, with the network's error as its detail", all)
	}
}
