package typo

import "testing"

func TestNearest_PicksSmallestEditDistance(t *testing.T) {
	names := []string{"brokers", "broker", "config", "topics", "id"}
	for written, want := range map[string]string{
		"brokres":   "brokers", // two neighbours are swapped
		"brokerz":   "brokers",
		"brokes":    "brokers",
		"borker":    "broker",
		"Config":    "config",
		"topicals":  "topics",
		"topically": "", // three edits
		"ie":        "id",
		"i":         "", // half of the text or more would change
		"":          "",
	} {
		if got := Nearest(written, names); got != want {
			t.Errorf("%q: got %q, want %q", written, got, want)
		}
	}
}

func TestDidYouMean_SuggestsNearestName(t *testing.T) {
	names := []string{"shop", "billing"}
	for written, want := range map[string]string{"shpo": "did you mean shop?", "other": "there are two"} {
		if got := DidYouMean(written, names, "there are two"); got != want {
			t.Errorf("%q: got %q, want %q", written, got, want)
		}
	}
}
