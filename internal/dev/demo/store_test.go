package demo

import (
	"context"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fixed is a target whose documents do not change.
type fixed struct {
	target
	bodies map[string][]byte
}

func (f fixed) get(context.Context, []string) (map[string][]byte, error) { return f.bodies, nil }
func (f fixed) count(context.Context) (int, error)                       { return len(f.bodies), nil }

func TestCompareStore_PassesOnlyIfAllDocumentsMatchDatabase(t *testing.T) {
	want := map[string]document{"1": {"pot", 9, "tea", []string{"a", "b"}}, "2": {Name: "cup", Price: 1}}
	right := map[string][]byte{
		"1": []byte(`{"name":"pot","price":9.00,"category":"tea","skus":["b","a"]}`),
		"2": []byte(`{"name":"cup","price":1,"category":null,"skus":null}`),
	}

	for _, test := range []struct {
		name, id, body string
		want           storeComparison
	}{
		{"equal", "", "", storeComparison{2, 0, 2}},
		{"missing", "2", "", storeComparison{2, 1, 1}},
		{"too much", "3", `{}`, storeComparison{2, 0, 3}},
		{"an old price", "1", `{"name":"pot","price":10,"category":"tea","skus":["a","b"]}`, storeComparison{2, 1, 2}},
		{
			"an old category",
			"1",
			`{"name":"pot","price":9,"category":"old","skus":["a","b"]}`,
			storeComparison{2, 1, 2},
		},
		{"a variant too few", "1", `{"name":"pot","price":9,"category":"tea","skus":["a"]}`, storeComparison{2, 1, 2}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bodies := maps.Clone(right)
				bodies[test.id] = []byte(test.body)
				if test.body == "" {
					delete(bodies, test.id)
				}

				dest := fixed{bodies: bodies}
				got, err := awaitDocumentsMatch(t.Context(), newScreen(io.Discard), dest, want, time.Second)
				if err != nil || got != test.want || (got.checkStoreMatchesTables() == nil) != (test.name == "equal") {
					t.Errorf("got %+v, the verdict %v and %v, want %+v",
						got, got.checkStoreMatchesTables(), err, test.want)
				}
			})
		})
	}
}

func TestAwaitDocumentsMatch_PrintsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		scr := newScreen(&out)
		scr.printLine("sent")

		documents := map[string]document{"1": {Name: "pot"}}
		_, err := awaitDocumentsMatch(t.Context(), scr, fixed{}, documents, 2*quietPeriod+time.Second)
		want := "sent\n" + strings.Repeat("  waiting for the store to match the tables: 0 of 1 documents match\n", 2)
		if err != nil || out.String() != want {
			t.Errorf("got %q and %v, want %q", out.String(), err, want)
		}
	})
}
