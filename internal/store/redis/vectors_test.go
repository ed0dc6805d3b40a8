package redis_test

import (
	"encoding/json"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
)

func TestVectors_AreKeptInTheDocument(t *testing.T) {
	tier.Set(t, tier.Integration)
	target, _, client := newFilledTarget(t)
	storetest.RunVectorTests(t, target, storetest.SampleDocument)

	var got struct {
		Name      string
		Embedding []float64
	}
	value := client.Get(t.Context(), "p:4").Val()
	if err := json.Unmarshal([]byte(value), &got); err != nil || got.Name != "version 3" || len(got.Embedding) != 3 {
		t.Errorf("got %s and %v, want JSON with the name and the vector", value, err)
	}
}
