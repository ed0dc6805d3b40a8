package opensearch

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestFloatPaths_FollowEncodingJSON(t *testing.T) {
	type size struct{ Width float32 }
	type offer struct {
		size

		Price   *float64           `json:"price,omitempty"`
		Boxes   []size             `json:"boxes"`
		Rates   map[string]float64 `json:"rates"`
		Hidden  float64            `json:"-"`
		Stock   int
		Seen    time.Time
		Similar []offer
	}

	got := floatPaths(reflect.TypeFor[offer](), "", nil)
	if want := []string{"Width", "price", "boxes.Width", "rates.*"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWithNumberTemplates_KeepsUsersSettings(t *testing.T) {
	const own = `{"mappings":{"dynamic_templates":[]},"settings":{"number_of_shards":3}}`
	got, err := withNumberTemplates(own, reflect.TypeFor[row]())
	if err != nil || string(got) != own {
		t.Errorf("got %s (%v), want %s", got, err, own)
	}

	const properties = `"properties":{"n":{"null_value":9007199254740993}}`
	got, err = withNumberTemplates(`{"mappings":{`+properties+`}}`, reflect.TypeFor[json.RawMessage]())
	if err != nil || !strings.Contains(string(got), properties) || !strings.Contains(string(got), `"coerce":false`) {
		t.Errorf("got %s (%v), want the properties and a template", got, err)
	}
}
