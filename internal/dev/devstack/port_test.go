package devstack

import (
	"errors"
	"net"
	"testing"
)

// Without claims, 500 random ports out of 10,000 would contain about a dozen duplicates.
func TestFreeAddress_NeverRepeats(t *testing.T) {
	given := map[string]bool{}
	for range 500 {
		address, err := FreeAddress(t.Context())
		if err != nil || given[address] {
			t.Fatalf("got %s (%v), want an address that nobody has got before", address, err)
		}
		given[address] = true

		server, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatalf("listening at a claimed address: %v", err)
		}
		if err := server.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestStartWithFreePort_RetriesWhenPortIsTaken(t *testing.T) {
	taken := errors.New(`could not bind IPv4 address "127.0.0.1": Address already in use`)
	for _, test := range []struct {
		name  string
		errs  []error
		tries int
		err   error
	}{
		{"free", []error{nil}, 1, nil},
		{"taken once", []error{taken, nil}, 2, nil},
		{"taken for ever", []error{taken, taken, taken, taken}, 3, taken},
		{"another failure", []error{errors.ErrUnsupported, nil}, 1, errors.ErrUnsupported},
	} {
		t.Run(test.name, func(t *testing.T) {
			tries := 0
			err := startWithFreePort(t.Context(), func(int) error {
				tries++
				return test.errs[tries-1]
			})

			if tries != test.tries || !errors.Is(err, test.err) {
				t.Errorf("got %d tries and %v, want %d and %v", tries, err, test.tries, test.err)
			}
		})
	}
}
