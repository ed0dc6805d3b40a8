package busy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// measureBacklog pauses the store during 2.5 changes per product, which go to the given number of
// documents, five to a transaction. It counts the writes after the pause.
func measureBacklog(documents int) func(*trial, context.Context) (string, error) {
	const changes = `DO $$ DECLARE p int; BEGIN SET synchronous_commit = off; FOR i IN 1..%d LOOP p := 1 + 5 * floor(random() * %d);
		UPDATE products SET price = price + 1 WHERE id BETWEEN p AND p + 4; COMMIT; END LOOP; END $$`

	return func(t *trial, ctx context.Context) (string, error) {
		before, err := t.written(ctx)
		if err != nil {
			return "", err
		}

		if err := t.Node.Run(ctx, "store", "pause", "search"); err != nil {
			return "", err
		}
		transactions := t.Products / 2
		if err := t.Exec(ctx, fmt.Sprintf(changes, transactions, documents/5)); err != nil {
			return "", err
		}
		if err := wait.Sleep(ctx, 15*time.Second); err != nil {
			return "", err
		}

		began := time.Now()
		if err := t.commandAndAwait(ctx, "resume", "search"); err != nil {
			return "", err
		}

		after, err := t.written(ctx)
		return fmt.Sprintf("%d changes of %d documents: %.1f writes a document, current after %.0f s",
			5*transactions, documents, float64(after-before)/float64(documents), time.Since(began).Seconds()), err
	}
}

// measureQuietEdit times one edit after a quiet minute.
func (t *trial) measureQuietEdit(ctx context.Context) (string, error) {
	quiet := min(time.Minute, t.options.Lasts)
	if err := wait.Sleep(ctx, quiet); err != nil {
		return "", err
	}

	took, err := t.timeEdit(ctx, func() (bool, error) {
		docs, err := t.documents(ctx, t.Conn, 1)
		return len(docs) == 1 && docs[0].Name == "edit", err
	})
	return fmt.Sprintf("an edit after %s without changes: %.0f ms", quiet, report.Millis(took)), err
}

// timeEdit renames row 1 to "edit", and returns the time until the name has arrived.
func (t *trial) timeEdit(ctx context.Context, arrived func() (bool, error)) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, search.Timeout)
	defer cancel()

	return t.TimeChange(ctx, "UPDATE "+t.tables[0]+" SET name = 'edit' WHERE id = 1", func() error {
		return poll.Every(ctx, 5*time.Millisecond, arrived)
	})
}

// measureEditBehindHotRows updates 1,000 rows 200 times, and then times the edit of another row.
func (t *trial) measureEditBehindHotRows(ctx context.Context) (string, error) {
	t.receiver.perDocument.Store(int64(5 * time.Millisecond))
	defer t.receiver.perDocument.Store(0)

	if err := t.Exec(ctx, "DO $$ BEGIN FOR i IN 1..200 LOOP UPDATE notes SET name = i WHERE id > 1; COMMIT; END LOOP; END $$"); err != nil {
		return "", err
	}

	took, err := t.timeEdit(ctx, func() (bool, error) { return t.receiver.edited.Load(), nil })
	return fmt.Sprintf("an edit behind 200 updates of 1,000 rows, at 5 ms a document: %.1f s", took.Seconds()), err
}

// measureMemory lets all documents grow to 10 KB while the receiver takes two seconds a request.
func (t *trial) measureMemory(ctx context.Context) (string, error) {
	t.receiver.perRequest.Store(int64(2 * time.Second))
	defer t.receiver.perRequest.Store(0)

	used, err := machine.ReadResources(t.Node.PID())
	if err != nil {
		return "", err
	}
	if err := t.Exec(ctx, "UPDATE notes SET size = 320"); err != nil {
		return "", err
	}

	var peak int64
	began := time.Now()
	err = poll.Every(ctx, 200*time.Millisecond, func() (bool, error) {
		size, err := machine.Memory(used.Child, "RssAnon")
		peak = max(peak, size)
		return time.Since(began) >= min(45*time.Second, t.options.Lasts), err
	})
	return fmt.Sprintf("%d stores with a backlog: %d MiB of anonymous memory in the store process", len(t.tables), peak>>20), err
}

// receiver is the target of HTTP stores, at the speed that a case sets.
type receiver struct {
	url                     string
	perRequest, perDocument atomic.Int64 // durations
	edited                  atomic.Bool  // see timeEdit
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var body struct {
		Write []struct{ Document document }
	}
	text, err := io.ReadAll(request.Body)
	err = cmp.Or(err, json.Unmarshal(text, &body))

	work := time.Duration(r.perRequest.Load() + int64(len(body.Write))*r.perDocument.Load())
	if err := cmp.Or(err, wait.Sleep(request.Context(), work)); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	for _, d := range body.Write {
		if d.Document.Name == "edit" {
			r.edited.Store(true)
		}
	}
}
