package target

import (
	"encoding/json"
	"testing"
)

func TestVectorHashes_ReuseOnlyValidAndUnchangedVectors(t *testing.T) {
	d := Document{Vectors: []Vector{{Field: "v", Values: []byte("[0.12345678,-1e-09,2e-05]"), Source: "abc"}}}
	var current VectorHashes
	if err := json.Unmarshal(d.AppendEmbeddedTextHashes(nil), &current); err != nil || current["v sum"] != "151d1575" {
		t.Fatalf("got %v and %v, want the checksum that releases have stored", current, err)
	}
	earlier := VectorHashes{"v": "abc"}

	for _, c := range []struct {
		hashes        VectorHashes
		field, values string
		want          bool
	}{
		{current, "v", "[0.1235, -0, 0.00002]", true},
		{current, "renamed", "[0.12345678,-1.0E-9,2.0E-5]", true},
		{current, "v", "[0.5,0.5,-0.5]", false},
		{current, "v", "[0.5,-0.5]", false},
		{earlier, "v", "[0.5,0.5]", true},
		{earlier, "other", "[0.5,0.5]", false},
		{earlier, "v", "1", false},
		{earlier, "v", "[0.0,0.0]", false},
		{earlier, "v", "[1,null]", false},
		{earlier, "v", "[1,,]", false},
		{earlier, "v", "[1,\n2]", false},
	} {
		if v, ok := c.hashes.Vector(c.field, []byte(c.values)); ok != c.want || ok && v.Source != "abc" {
			t.Errorf("%+v: got the source %q and %t, want %t, with the source abc if true", c, v.Source, ok, c.want)
		}
	}
}
