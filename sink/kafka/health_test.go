package kafka

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

func TestHealth_FallbackGrowsWhileOnlyFranzGoFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h Health

		fail := func(want time.Duration) {
			t.Helper()
			h.fallBack(errors.New("refused"))
			h.fallBack(errors.New("another sink of the same pipeline"))
			<-time.After(want - 1)
			during := h.isFallingBack() && len(h.Notes()) == 1
			<-time.After(1)
			if !during || h.isFallingBack() || len(h.Notes()) > 0 {
				t.Fatalf("got a fallback of %s, want %s", h.fallback, want)
			}
		}

		for _, want := range []time.Duration{
			15 * time.Second, time.Minute, 4 * time.Minute, 16 * time.Minute, 16 * time.Minute,
		} {
			fail(want)
		}

		<-time.After(time.Hour)
		fail(15 * time.Second)

		h.resetBackoff()
		fail(15 * time.Second)
	})
}

func TestWideConnector_SpacesItsAttempts(t *testing.T) {
	for region, want := range map[string][]float64{"": {0, 1, 3, 7, 15, 25}, "eu-west-1": {1, 3, 7, 15, 25}} {
		synctest.Test(t, func(t *testing.T) {
			var got []float64
			began := time.Now()
			connect := func(context.Context) (*wide.Producer, error) {
				got = append(got, time.Since(began).Seconds())
				return nil, errors.New("too many connects")
			}
			w := wideState{connector: startWideConnector(t.Context(), Config{AWSRegion: region}, connect)}

			<-time.After(30 * time.Second)
			w.close()

			if !slices.Equal(got, want) {
				t.Errorf("region %q: got attempts after %v seconds, want %v", region, got, want)
			}
		})
	}
}
