package documents

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

func TestLoader_ChargesNoNetworkTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer client.Close()

		go func() { // answers after 20 ms, plus as many as the request says
			for request := []byte{0}; ; {
				if _, err := server.Read(request); err != nil {
					return
				}
				<-time.After(time.Duration(20+request[0]) * time.Millisecond)
				_, _ = server.Write(request) // the client's read would fail too
			}
		}()

		ask := func(work byte) error {
			_, errWrite := client.Write([]byte{work})
			_, errRead := io.CopyN(io.Discard, client, 1)
			return errors.Join(errWrite, errRead)
		}

		l := new(fakeDatabase).loader(t)
		l.db.Connect = func(ctx context.Context, _ source.Position) (*fakeDatabase, error) {
			client = Metered(ctx, client)
			return &fakeDatabase{}, ask(0)
		}

		var reported time.Duration
		ctx, elapsed := source.WithStopwatch(source.WithTimer(t.Context(), func(d time.Duration) { reported += d }))
		err := l.WithConn(ctx, func(context.Context, *fakeDatabase) error { return errors.Join(ask(3), ask(4)) })
		if want := 7 * time.Millisecond; err != nil || elapsed() != want || reported != want {
			t.Errorf("got %s charged, %s reported and %v, want %s", elapsed(), reported, err, want)
		}
	})
}
