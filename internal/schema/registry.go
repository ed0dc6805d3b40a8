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
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// askAgainAfter is the pause before a refused schema is offered again, and the refusal is logged again.
const askAgainAfter = time.Minute

// Registry registers schemas, and remembers their ids for as long as the process lives. Its methods may be called concurrently.
type Registry struct {
	client   *client
	log      *slog.Logger
	askAgain time.Duration

	mu    sync.Mutex         // held while the registry is asked, so that the log and a backfill do not both make the next version
	known map[string]*choice // by subject and the schema that Of gives

	refusals sync.Map // *kafkasync.Fault by table; apart from mu, because the status must not wait for the registry
}

// choice is the version in which a payload is written.
type choice struct {
	version
	// refusal is set if the registry has refused the schema of the payload. Then version is the latest one of the subject.
	refusal *kafkasync.Fault
	asked   time.Time
}

// New returns a registry. It connects to nothing.
func New(cfg Config, log *slog.Logger) (*Registry, error) {
	c, err := newClient(cfg)
	return &Registry{client: c, log: log, askAgain: askAgainAfter, known: map[string]*choice{}}, err
}

// Encoder returns the encoder of a payload, whose schema it registers if that is new. The encoder may use ctx for as long as it lives.
//
// If the registry refuses the schema, the rows are written in the latest version of the subject, so that a migration stops nothing
// while its values still fit that. The first one that does not is a Fault of class Wait.
func (r *Registry) Encoder(ctx context.Context, p *route.Payload) (route.Encoder, error) {
	wanted, err := Of(p)
	if err != nil {
		return nil, err
	}
	key := Subject(p) + "\n" + wanted.Text()
	e := &encoder{
		askAgain: r.askAgain, payload: p,
		choose: func() (*choice, error) {
			chosen, err := r.choose(ctx, key, p, wanted)
			if err == nil {
				r.refusals.Store(p.Table, chosen.refusal)
			}
			return chosen, err
		},
		forget: func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.known, key)
		},
	}
	return e, e.renew()
}

// Refusals returns why tables are written in a former schema, sorted by what they say. Each may become a wait with the next change.
func (r *Registry) Refusals() (all []kafkasync.Fault) {
	r.refusals.Range(func(_, value any) bool {
		if f := value.(*kafkasync.Fault); f != nil {
			all = append(all, kafkasync.Fault{What: f.Summary(), Risk: "the first value that does not fit the previous schema will " +
				"block the pipeline", Fix: f.Fix})
		}
		return true
	})
	slices.SortFunc(all, func(a, b kafkasync.Fault) int { return strings.Compare(a.What, b.What) })
	return all
}

// choose returns what is known about a schema, or else asks the registry.
func (r *Registry) choose(ctx context.Context, key string, p *route.Payload, wanted *Schema) (*choice, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.known[key]
	if known != nil && (known.refusal == nil || time.Since(known.asked) < r.askAgain) {
		return known, nil
	}
	made, err := r.offer(ctx, p, wanted, r.client.register)
	switch {
	case err != nil && known == nil:
		return nil, err
	case err != nil: // the registry is away, which says nothing against the version in use
		made = &choice{version: known.version, refusal: known.refusal}
	}
	if made.refusal != nil {
		r.log.WarnContext(ctx, "the registry rejected a new schema; rows are encoded with the previous schema as long as "+
			"they fit it", "table", p.Table, "err", made.refusal)
	}
	made.asked, r.known[key] = time.Now(), made
	return made, nil
}

// offer passes the next version of a payload's subject to register, unless the latest one has all that the payload needs. A refusal is
// an error only if nothing can be written in the latest version either.
func (r *Registry) offer(ctx context.Context, p *route.Payload, wanted *Schema,
	register func(context.Context, string, *Schema) (id int, refused, err error),
) (*choice, error) {
	subject := Subject(p)
	latest, err := r.client.latest(ctx, subject, p.Format.Name)
	if err != nil {
		return nil, err
	}
	usable := latest != nil && latest.schema != nil
	changes := ""
	if usable {
		if changes = wanted.changes(latest.schema); changes == "" {
			return &choice{version: *latest}, nil
		}
		wanted = wanted.after(latest.schema)
	}
	var id int
	refused, err := r.veto(ctx, p, wanted, latest)
	if refused == nil && err == nil {
		id, refused, err = register(ctx, subject, wanted)
	}
	if err != nil {
		return nil, err
	}
	if refused == nil {
		return &choice{version: version{id: id, schema: wanted}}, nil
	}
	fault := r.refusal(p, wanted, changes, refused)
	if !usable {
		return nil, fault
	}
	return &choice{version: *latest, refusal: fault}, nil
}

// veto returns a reason not to register a schema that a registry may take, although it would break consumers.
func (r *Registry) veto(ctx context.Context, p *route.Payload, wanted *Schema, latest *version) (refused, err error) {
	switch {
	case latest == nil:
	case p.Format.Bare:
		return errBare, nil
	case latest.schema != nil:
		refused = wanted.misread(latest.schema)
	case p.Format.Name == route.Protobuf:
		refused = wanted.renumbers(latest.text)
	}
	if refused == nil {
		return nil, nil
	}
	if anything, err := r.client.takesAnything(ctx, Subject(p)); anything || err != nil {
		return nil, err
	}
	return refused, nil
}

var errBare = errors.New("with schema_id: none, consumers decode with the subject's latest version, " +
	"and would misread messages that were encoded with the previous schema")

// refusal returns the Fault for a schema that cannot become a version of its subject.
func (r *Registry) refusal(p *route.Payload, wanted *Schema, changes string, why error) *kafkasync.Fault {
	subject := Subject(p)
	f := &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the schema of %s cannot be registered under subject %s", p.Table, subject), Err: why,
		Fix: fmt.Sprintf("once all consumers can read the new schema, turn off the subject's compatibility check: "+
			`curl -X PUT -H 'Content-Type: application/json' -d '{"compatibility":"NONE"}' %s/config/%s `+
			"(restore the compatibility level when 'kafkasync check' reports that the new schema is registered); "+
			"or set a different topic or subject in the table rule", r.client.url, url.PathEscape(subject)),
	}
	if changes != "" {
		f.What += " (" + changes + ")"
	}
	if rejected, ok := errors.AsType[*rejectedError](why); ok {
		f.Fix = rejected.fix
	} else if p.Format.Bare {
		// Rows from before the migration may be read again. If one came first, the new subject would get the former schema, and refuse as well.
		f.Fix = fmt.Sprintf("register the new schema under another name: curl -H 'Content-Type: application/json' -d '%s' %s/subjects/%s_v2/versions; "+
			"then use %s_v2 as the event name in key_format (the part before the #), and make the consumers handle both event names",
			marshal(map[string]string{"schema": wanted.Text()}), r.client.url, url.PathEscape(subject), subject)
	}
	return f
}

// encoder writes the rows of a payload, and changes to their own schema once the registry takes it.
type encoder struct {
	payload  *route.Payload
	choose   func() (*choice, error)
	forget   func() // makes the next choose ask the registry
	askAgain time.Duration

	chosen *choice
	writer *Writer
}

func (e *encoder) renew() error {
	chosen, err := e.choose()
	if err == nil {
		e.chosen, e.writer = chosen, chosen.schema.Writer(e.payload, chosen.id)
	}
	return err
}

// Append implements route.Encoder.
func (e *encoder) Append(dst []byte, row []source.Value) ([]byte, error) {
	if e.chosen.refusal != nil && time.Since(e.chosen.asked) >= e.askAgain {
		if err := e.renew(); err != nil {
			return dst, err
		}
	}
	out, err := e.writer.Append(dst, row)
	if err == nil {
		return out, nil
	}
	misfit, ok := errors.AsType[*misfitError](err)
	if !ok || e.chosen.refusal == nil {
		return dst, fmt.Errorf("encoding a row of %s: %w", e.payload.Table, err)
	}
	e.forget() // so that the next run sees at once that an operator has made way
	fault := *e.chosen.refusal
	fault.What = fmt.Sprintf("%s, and a value of the field %s does not fit the previous schema", fault.What, misfit.field)
	return dst, &fault
}
