package devstack_test

import (
	"net"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestSharedKafka_StartsOnceAndStopsWhenSharingEnds(t *testing.T) {
	tier.Set(t, tier.Delivery)
	install(t, devstack.ComponentKafka)
	share, err := devstack.StartSharedServers(t.Context(), devstack.ComponentKafka)
	if err != nil {
		t.Fatal(err)
	}
	defer share.Close()
	t.Setenv(devstack.ShareVariable, share.URL())

	listens := func(address string) bool {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		return err == nil && conn.Close() == nil
	}

	var brokers [2]string
	for i := range brokers {
		k, err := devstack.SharedKafka(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := k.Close(); err != nil { // as each test process does at its end
			t.Fatal(err)
		}
		brokers[i] = k.Brokers()
	}

	if brokers[0] != brokers[1] || !listens(brokers[0]) {
		t.Errorf("got the brokers %q, want one that still runs", brokers)
	}

	if err := share.Close(); err != nil || listens(brokers[0]) {
		t.Errorf("got %v or a broker that still runs, want it stopped", err)
	}
}
