package schema

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
)

// retryInterval is the delay before a rejected schema is submitted again. Each rejection is logged.
const retryInterval = time.Minute

// Registry registers schemas and caches their IDs for the life of the process. It is safe for
// concurrent use.
type Registry struct {
	client     *client
	log        *slog.Logger
	retryAfter time.Duration

	// Held during registry requests, so that the change stream and a backfill do not both create
	// the next version.
	mu    sync.Mutex
	known map[string]*chosenVersion // by subject and the schema from FromPayloadLayout

	// rejections holds a *kafkasync.Fault for each table. It is not guarded by mu, because the
	// status must not wait for the registry.
	rejections sync.Map
}

// chosenVersion is the schema version that a payload is encoded with.
type chosenVersion struct {
	version
	// rejection is set if the registry rejected the payload's schema. version is then the subject's
	// latest version.
	rejection *kafkasync.Fault
	asked     time.Time
}

// New returns a Registry without connecting to the registry.
func New(cfg Config, log *slog.Logger) (*Registry, error) {
	c, err := newClient(cfg)
	return &Registry{client: c, log: log, retryAfter: retryInterval, known: map[string]*chosenVersion{}}, err
}

// Encoder returns an encoder for the message values of a table, and registers their schema if it is
// new. The encoder may use ctx for its whole lifetime.
//
// If the registry rejects the schema, as it may after a column's type has changed, rows are encoded
// with the subject's latest version. The pipeline thus keeps running while the rows still fit that
// version. A row that does not fit causes a route.RowError.
func (r *Registry) Encoder(ctx context.Context, p *route.PayloadLayout) (route.Encoder, error) {
	if len(p.Names) == 0 {
		return r.encoderOfDroppedTable(ctx, p)
	}

	wanted, err := FromPayloadLayout(p)
	if err != nil {
		return nil, err
	}

	key := Subject(p) + "\n" + wanted.Text()
	e := &encoder{
		retryAfter: r.retryAfter,
		payload:    p,
		choose: func() (*chosenVersion, error) {
			chosen, err := r.chooseSchemaVersion(ctx, key, p, wanted)
			if err == nil {
				r.rejections.Store(p.Table, chosen.rejection)
			}
			return chosen, err
		},
		forget: func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.known, key)
		},
	}
	return e, e.reloadSchemaVersion()
}

// encoderOfDroppedTable returns an encoder of the subject's latest version, which has the table's
// last fields. It writes them as null.
func (r *Registry) encoderOfDroppedTable(ctx context.Context, p *route.PayloadLayout) (route.Encoder, error) {
	latest, err := r.client.fetchLatestVersion(ctx, Subject(p), p.Format.Name)
	switch {
	case err != nil:
		return nil, err
	case latest == nil:
		return nil, route.ErrNeverPublished
	case latest.schema == nil:
		return nil, fmt.Errorf("encoding the truncate of %s: another program has written the latest schema of subject %s", p.Table, Subject(p))
	}
	return latest.schema.Writer(p, latest.id), nil
}

// RejectedSchemas returns a Fault for each table whose new schema the registry has rejected, sorted
// by message. Such a table is still encoded with its previous schema, so a row that does
// not fit that schema cannot be published.
func (r *Registry) RejectedSchemas() (all []kafkasync.Fault) {
	r.rejections.Range(func(_, value any) bool {
		if f := value.(*kafkasync.Fault); f != nil {
			all = append(all, kafkasync.Fault{
				What: f.Summary(),
				Risk: "a row with a value that does not fit the previous schema cannot be published",
				Fix:  f.Fix,
			})
		}
		return true
	})

	slices.SortFunc(all, func(a, b kafkasync.Fault) int { return strings.Compare(a.What, b.What) })
	return all
}

// chooseSchemaVersion returns the schema version to encode a payload with, from the cache or else
// from the registry.
func (r *Registry) chooseSchemaVersion(ctx context.Context, key string, p *route.PayloadLayout, wanted *Schema) (*chosenVersion, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	known := r.known[key]
	if known != nil && (known.rejection == nil || time.Since(known.asked) < r.retryAfter) {
		return known, nil
	}

	made, err := r.registerIfChanged(ctx, p, wanted, r.client.register)
	switch {
	case err != nil && known == nil:
		return nil, err
	case err != nil: // keep the current version while the registry is unavailable
		made = &chosenVersion{version: known.version, rejection: known.rejection}
	}

	if made.rejection != nil {
		r.log.WarnContext(ctx, "the registry rejected a new schema; rows are encoded with the previous schema as long as "+
			"they fit it", "table", p.Table, "err", made.rejection)
	}

	made.asked = time.Now()
	r.known[key] = made
	return made, nil
}

// registerIfChanged returns the schema version to encode a table's rows with. If the subject's
// latest version already has the wanted fields, that is the result. Otherwise registerIfChanged
// calls register with a new version. If the new version is rejected, the result is the latest
// version, or an error if the subject has no usable version.
func (r *Registry) registerIfChanged(ctx context.Context, p *route.PayloadLayout, wanted *Schema,
	register func(context.Context, string, *Schema) (id int, rejected, err error),
) (*chosenVersion, error) {
	subject := Subject(p)
	latest, err := r.client.fetchLatestVersion(ctx, subject, p.Format.Name)
	if err != nil {
		return nil, err
	}

	usable := latest != nil && latest.schema != nil
	changes := ""
	if usable {
		if changes = wanted.describeChanges(latest.schema); changes == "" {
			return &chosenVersion{version: *latest}, nil
		}
		wanted = wanted.nextVersionAfter(latest.schema)
	}

	var id int
	rejected, err := r.checkSafeForConsumers(ctx, p, wanted, latest)
	if rejected == nil && err == nil {
		id, rejected, err = register(ctx, subject, wanted)
	}
	if err != nil {
		return nil, err
	}
	if rejected == nil {
		return &chosenVersion{version: version{id: id, schema: wanted}}, nil
	}

	fault := r.rejectedSchemaError(p, wanted, changes, rejected)
	if !usable {
		return nil, fault
	}
	return &chosenVersion{version: *latest, rejection: fault}, nil
}

// checkSafeForConsumers checks whether the wanted schema would break consumers, even though the
// registry might accept the schema. If so, it returns the reason in `rejected`.
func (r *Registry) checkSafeForConsumers(
	ctx context.Context, p *route.PayloadLayout, wanted *Schema, latest *version,
) (rejected, err error) {
	switch {
	case latest == nil:
	case p.Format.Bare:
		return errNoSchemaID, nil
	case latest.schema != nil:
		rejected = wanted.checkLogicalTypesCompatible(latest.schema)
	case p.Format.Name == route.Protobuf:
		rejected = wanted.checkFieldNumbers(latest.text)
	}
	if rejected == nil {
		return nil, nil
	}

	if anything, err := r.client.isCompatibilityNone(ctx, Subject(p)); anything || err != nil {
		return nil, err
	}
	return rejected, nil
}

var errNoSchemaID = errors.New("with schema_id: none, consumers decode with the subject's latest version, " +
	"and would misread messages that were encoded with the previous schema")

// rejectedSchemaError returns the Fault for a schema that cannot become a version of its subject.
func (r *Registry) rejectedSchemaError(p *route.PayloadLayout, wanted *Schema, changes string, why error) *kafkasync.Fault {
	subject := Subject(p)
	f := &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the schema of %s cannot be registered under subject %s", p.Table, subject),
		Err:   why,
		Fix: fmt.Sprintf("once all consumers can read the new schema, turn off the subject's compatibility check: "+
			`curl -X PUT -H 'Content-Type: application/json' -d '{"compatibility":"NONE"}' %s `+
			"(restore the compatibility level when 'kafkasync check' reports that the new schema is registered); "+
			"or set a different topic or subject in the table rule", quote.Shell(r.client.url+"/config/"+url.PathEscape(subject))),
	}

	if changes != "" {
		f.What += " (" + changes + ")"
	}
	if rejected, ok := errors.AsType[*rejectedError](why); ok {
		f.Fix = rejected.fix
	} else if p.Format.Bare {
		// The fix is a new subject. The operator must register the new schema there before
		// switching: after its restart, the pipeline may replay old rows, which would register the
		// old schema first and so recreate the conflict.
		f.Fix = fmt.Sprintf("register the new schema under another name: "+
			"curl -H 'Content-Type: application/json' -d %s %s; "+
			"then use %s as the event name in key_format (the part before the #), and make the consumers handle both event names",
			quote.Shell(toCompactJSON(map[string]string{"schema": wanted.Text()})),
			quote.Shell(r.client.url+"/subjects/"+url.PathEscape(subject)+"_v2/versions"), quote.Name(subject+"_v2"))
	}
	return f
}

// encoder encodes the rows of one table. While the registry rejects the table's new schema, the
// encoder uses the previous version. It switches to the new schema once the registry accepts it.
type encoder struct {
	payload    *route.PayloadLayout
	choose     func() (*chosenVersion, error)
	forget     func() // makes the next choose ask the registry
	retryAfter time.Duration

	chosen *chosenVersion
	writer *Writer
}

func (e *encoder) reloadSchemaVersion() error {
	chosen, err := e.choose()
	if err == nil {
		e.chosen = chosen
		e.writer = chosen.schema.Writer(e.payload, chosen.id)
	}
	return err
}

// Append implements route.Encoder.
func (e *encoder) Append(dst []byte, row []source.Value) ([]byte, error) {
	if e.chosen.rejection != nil && time.Since(e.chosen.asked) >= e.retryAfter {
		if err := e.reloadSchemaVersion(); err != nil {
			return dst, err
		}
	}

	out, err := e.writer.Append(dst, row)
	if err == nil {
		return out, nil
	}

	misfit, ok := errors.AsType[*valueSchemaMismatchError](err)
	if !ok {
		return dst, fmt.Errorf("encoding a row of %s: %w", e.payload.Table, err)
	}
	if e.chosen.rejection == nil {
		return dst, route.RowError{Fault: &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("a value of the field %s of %s does not fit the schema", misfit.field, e.payload.Table),
			Risk:  "the row's change cannot be published",
			Fix:   "correct the value, or remove the column from the payload setting of the table rule for " + quote.Name(e.payload.Table),
		}}
	}

	e.forget() // so that the next run notices an operator's fix immediately
	fault := *e.chosen.rejection
	fault.What = fmt.Sprintf("%s, and a value of the field %s does not fit the previous schema", fault.What, misfit.field)
	return dst, route.RowError{Fault: &fault}
}
