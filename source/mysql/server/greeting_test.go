package server

import (
	"bytes"
	"io"
	"net"
	"testing"
)

func FuzzAwaitGreeting_ConsumesNothing(f *testing.F) {
	f.Add([]byte("\x14\x00\x00\x00\x0a8.4\x00conn8bytes..\x00\xff\xf7more"))
	f.Add([]byte("\xff\xff\x00\x00\x0a"))
	f.Fuzz(func(t *testing.T, sent []byte) {
		client, server := net.Pipe()
		go func() {
			_, _ = server.Write(sent)
			_ = server.Close()
		}()

		if got, err := io.ReadAll(awaitGreeting(client)); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("got %q and %v, want %q", got, err, sent)
		}
	})
}
