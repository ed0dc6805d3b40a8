package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// checkVerifyFindsPlantedDifferences changes the targets behind the back of their stores. Call it
// before any truncate, and without delay messages or background passes. The pass of a truncate can
// come again after the status has shown none pending, and would repair the differences before they
// are counted: a new leader reads the truncate again from the checkpoint, and a pass that is ahead
// of the messages withholds its deletes.
func (c *storeCluster) checkVerifyFindsPlantedDifferences() {
	t := c.t
	reconciled := false
	c.anyNode().awaitStores(t, "no pending pass", func(all []api.Store) bool {
		reconciled = slices.ContainsFunc(all, func(s api.Store) bool {
			return s.Reconciliation != nil && s.Reconciliation.Regular != ""
		})
		return !slices.ContainsFunc(all[1:], func(s api.Store) bool {
			return s.Reconciliation != nil && s.Reconciliation.Pending != ""
		})
	})

	c.db.exec("INSERT INTO products (id, name) VALUES (5001, 'planted'), (5002, 'planted')")
	c.awaitEqual("two new rows")
	for _, name := range []string{"search", "cache"} { // until the checkpoint, a new leader would resend the rows
		if out, stderr, code := c.anyNode().command(c.t, "store", "wait", name); code != 0 {
			t.Fatalf("store wait %s: got exit status %d, want 0:\n%s%s", name, code, out, stderr)
		}
	}

	c.search.mustRequest(t, http.MethodDelete, "/_doc/5001", "")
	c.search.mustRequest(t, http.MethodPost, "/_update/5002", `{"doc": {"text": "edited"}}`)
	c.search.mustRequest(t, http.MethodPut, "/_doc/5003", `{"text": "added"}`)
	noError(t, c.cache.Del(t.Context(), "products:5001").Err())
	noError(t, c.cache.Set(t.Context(), "products:5002", "{}", 0).Err())
	if reconciled { // a pass may repair them before a verification has counted them
		c.awaitEqual("a pass")
		return
	}

	c.verify("search", record.Counts{Missing: 1, Different: 1, Extra: 1})
	c.verify("search", record.Counts{Missing: 1, Different: 1, Extra: 1, Repaired: 3}, "--repair")
	c.verify("cache", record.Counts{Missing: 1, Different: 1, Repaired: 2}, "--repair")
	c.awaitEqual("a repair")
}

// checkVerifyUnderLoad checks that a verification reports no difference for documents whose
// messages are in flight.
func (c *storeCluster) checkVerifyUnderLoad() {
	code, order, response := c.anyNode().post(c.t, "/api/stores/search/verify", "{}")
	if code != http.StatusOK {
		c.t.Fatalf("starting a verification: got %d %s, want 200", code, response)
	}

	c.anyNode().awaitStores(c.t, "the end of the verification", func(all []api.Store) bool {
		c.change(20)
		v := all[2].Verification
		if ended := v != nil && v.ID == order.Verification && !v.IsRunning(); !ended {
			return false
		}
		if v.Differences() > 0 || v.Checked == 0 {
			c.t.Errorf("got %+v while the tables change, want documents and no difference", v.Counts)
		}
		return true
	})
}

// verify runs 'store verify', and checks what it finds.
func (c *storeCluster) verify(name string, want record.Counts, flags ...string) {
	c.t.Helper()

	out, stderr, code := c.anyNode().command(c.t, append([]string{"store", "verify", name, "--json"}, flags...)...)
	var got record.Counts
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		c.t.Fatalf("store verify %s: got exit status %d and %s %s, want JSON", name, code, out, stderr)
	}

	want.Checked, want.Examples = got.Checked, got.Examples
	if fmt.Sprint(got) != fmt.Sprint(want) || got.Checked == 0 || (code == 0) != (want.Differences() == want.Repaired) {
		c.t.Errorf("store verify %s %s: got %+v and the exit status %d, want %+v", name, flags, got, code, want)
	}
}

// checkNoDrift fails if a background pass has raised an alarm.
func (c *storeCluster) checkNoDrift(after string) {
	c.t.Helper()
	c.anyNode().awaitStores(c.t, "an answer", func(all []api.Store) bool {
		for _, s := range all {
			if s.Drift != nil {
				c.t.Errorf("after %s, store %s: got %+v, want no drift", after, s.Name, s.Drift)
			}
		}
		return true
	})
}
