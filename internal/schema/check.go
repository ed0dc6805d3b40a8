package schema

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
)

// Check asks whether the registry answers, and whether it takes the schemas of the payloads. It registers nothing.
func (r *Registry) Check(ctx context.Context, payloads []route.Payload) []kafkasync.Finding {
	if _, err := r.client.api.SupportedTypes(ctx); err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf("F01", r.client.fault("asking for its formats", err))}
	}
	found := []kafkasync.Finding{{ID: "F01", Severity: kafkasync.SeverityOK, What: "the schema registry at " + r.client.url + " answers"}}
	for i := range payloads {
		found = append(found, r.check(ctx, &payloads[i]))
	}
	return found
}

func (r *Registry) check(ctx context.Context, p *route.Payload) kafkasync.Finding {
	wanted, err := Of(p)
	if err != nil {
		return kafkasync.FindingOf("F02", err)
	}
	what := fmt.Sprintf("subject %s has the schema of %s", Subject(p), p.Table)
	made, err := r.offer(ctx, p, wanted, func(ctx context.Context, subject string, s *Schema) (id int, refused, err error) {
		what = fmt.Sprintf("subject %s gets the schema of %s with its next message", subject, p.Table)
		if latest, err := r.client.latest(ctx, subject, s.format); latest == nil {
			return 0, nil, err
		}
		return r.client.try(ctx, subject, s)
	})
	switch {
	case err != nil:
		return kafkasync.FindingOf("F02", err)
	case made.refusal != nil:
		f := kafkasync.FindingOf("F02", made.refusal)
		f.Why = "rows are written in the former schema for as long as they fit it; at the first that does not, the whole pipeline waits"
		return f
	}
	return kafkasync.Finding{ID: "F02", Severity: kafkasync.SeverityOK, What: what}
}
