package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// measureBacklog pauses the store during 2.5 changes per product, which go to the given number of
// documents, five to a transaction. It counts the writes after the pause.
func measureBacklog(documents int) func(*busyRun, context.Context) (string, error) {
	const changes = `SET synchronous_commit = off; FOR i IN 1..%d LOOP p := 1 + 5 * floor(random() * %d);
		UPDATE products SET price = price + 1 WHERE id BETWEEN p AND p + 4; COMMIT; END LOOP;`
	return func(r *busyRun, ctx context.Context) (string, error) {
		before, err := r.written(ctx)
		err = cmp.Or(err, r.storeCommand(ctx, "pause", "search"),
			r.exec(ctx, fmt.Sprintf("DO $$ DECLARE p int; BEGIN "+changes+" END $$", r.products/2, documents/5)), sleep(ctx, 15*time.Second))
		began := time.Now()
		if err := cmp.Or(err, r.storeCommand(ctx, "resume", "search"), r.awaitStore(ctx, "search")); err != nil {
			return "", err
		}
		after, err := r.written(ctx)
		return fmt.Sprintf("%d changes of %d documents: %.1f writes a document, current after %.0f s",
			5*(r.products/2), documents, float64(after-before)/float64(documents), time.Since(began).Seconds()), err
	}
}

// measureQuietEdit times one edit after a quiet minute.
func (r *busyRun) measureQuietEdit(ctx context.Context) (string, error) {
	quiet := min(time.Minute, r.bench.o.busy.lasts)
	if err := sleep(ctx, quiet); err != nil {
		return "", err
	}
	took, err := r.timeEdit(ctx, "products", func() (bool, error) {
		docs, err := r.documents(ctx, r.conn, 1)
		return len(docs) == 1 && docs[0].Name == "edit", err
	})
	return fmt.Sprintf("an edit after %s without changes: %.0f ms", quiet, milliseconds(took)), err
}

// timeEdit renames row 1 to "edit", and returns the time until the name has arrived.
func (r *busyRun) timeEdit(ctx context.Context, table string, arrived func() (bool, error)) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := r.exec(ctx, "UPDATE "+table+" SET name = 'edit' WHERE id = 1"); err != nil {
		return 0, err
	}
	began := time.Now()
	err := pollEvery(ctx, 5*time.Millisecond, arrived)
	return time.Since(began), err
}

// receiver is the target of HTTP stores, at the speed that a case sets.
type receiver struct {
	url                     string
	perRequest, perDocument atomic.Int64 // durations
	edited                  atomic.Bool  // see timeEdit
}

func (h *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var body struct {
		Write []struct{ Document busyDocument }
	}
	text, err := io.ReadAll(request.Body)
	err = cmp.Or(err, json.Unmarshal(text, &body))
	if err := cmp.Or(err, sleep(request.Context(), time.Duration(h.perRequest.Load()+int64(len(body.Write))*h.perDocument.Load()))); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	for _, d := range body.Write {
		if d.Document.Name == "edit" {
			h.edited.Store(true)
		}
	}
}

// measureEditBehindHotRows updates 1,000 rows 200 times, and then times the edit of another row.
func (r *busyRun) measureEditBehindHotRows(ctx context.Context) (string, error) {
	r.receiver.perDocument.Store(int64(5 * time.Millisecond))
	if err := r.exec(ctx, "DO $$ BEGIN FOR i IN 1..200 LOOP UPDATE notes SET name = i WHERE id > 1; COMMIT; END LOOP; END $$"); err != nil {
		return "", err
	}
	took, err := r.timeEdit(ctx, "notes", func() (bool, error) { return r.receiver.edited.Load(), nil })
	r.receiver.perDocument.Store(0)
	return fmt.Sprintf("an edit behind 200 updates of 1,000 rows, at 5 ms a document: %.1f s", took.Seconds()), err
}

// measureMemory lets all documents grow to 10 KB while the receiver takes two seconds a request.
func (r *busyRun) measureMemory(ctx context.Context) (string, error) {
	r.receiver.perRequest.Store(int64(2 * time.Second))
	defer r.receiver.perRequest.Store(0)
	used, err := readResourceUsage(r.node.helperPID)
	if err := cmp.Or(err, r.exec(ctx, "UPDATE notes SET size = 320")); err != nil {
		return "", err
	}
	peak, began := 0, time.Now()
	err = pollEvery(ctx, 200*time.Millisecond, func() (bool, error) {
		kB, err := strconv.Atoi(strings.TrimSuffix(readProcField(fmt.Sprintf("/proc/%d/status", used.child), "RssAnon"), " kB"))
		peak = max(peak, kB)
		return time.Since(began) >= min(45*time.Second, r.bench.o.busy.lasts), err
	})
	return fmt.Sprintf("%d stores with a backlog: %d MiB of anonymous memory in the store process", len(r.tables), peak>>10), err
}

// withNetwork calls do with the receiver and the proxies that the case needs.
func (r *busyRun) withNetwork(ctx context.Context, do func() error) (err error) {
	if r.tables[0] == "notes" {
		server := httptest.NewServer(&r.receiver)
		defer server.Close()
		r.receiver.url, r.engineURL = server.URL, ""
	}
	if !r.far {
		return do()
	}
	for _, address := range []string{r.server.Addr(), strings.TrimPrefix(r.engineURL, "http://")} {
		proxy, failed := devstack.StartProxy(ctx, address, storeRoundTrip)
		if failed != nil {
			return failed
		}
		defer func() { err = errors.Join(err, proxy.Close()) }()
		r.proxies = append(r.proxies, address, proxy.Addr())
	}
	return do()
}
