package schema

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestRegistry_EncodesTruncateOfDroppedTableWithLatestVersion(t *testing.T) {
	tier.Set(t, tier.Kafka)
	for _, format := range formats {
		t.Run(format, func(t *testing.T) {
			g := newRegistryProxy(t)
			live := payloadOf(format, devtest.Topic(t), number)
			dropped := *live
			dropped.Names, dropped.Types = nil, nil

			if _, err := g.registry().Encoder(t.Context(), &dropped); !errors.Is(err, route.ErrNeverPublished) {
				t.Fatalf("got %v for a subject without versions, want ErrNeverPublished", err)
			}

			wantContains(t, g.roundTrip(g.registry(), live, one), `{"a":1}`)
			if got := g.roundTrip(g.registry(), &dropped); got != `{"a":null}` && got != `{}` {
				t.Errorf("got %s, want a value without an id", got)
			}
		})
	}
}
