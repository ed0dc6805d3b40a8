package schema

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
)

// Check checks that the registry responds and would accept the payloads' schemas. It registers
// nothing.
func (r *Registry) Check(ctx context.Context, payloads []route.PayloadLayout) []kafkasync.Finding {
	if _, err := r.client.api.SupportedTypes(ctx); err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.Registry,
			r.client.wrapRequestError("querying supported formats", err))}
	}

	found := []kafkasync.Finding{finding.OK(finding.Registry, "the schema registry at "+r.client.url+" responds")}
	for i := range payloads {
		found = append(found, r.checkPayloadSchema(ctx, &payloads[i]))
	}
	return append(found, findSubjectConflicts(payloads)...)
}

// findSubjectConflicts warns about tables that share a subject but cannot share its schema. The
// registry cannot detect that while the subject is empty.
func findSubjectConflicts(payloads []route.PayloadLayout) (found []kafkasync.Finding) {
	shared := map[string]*Schema{} // by subject, with the fields of the tables so far
	for i := range payloads {
		p := &payloads[i]
		own, err := FromPayloadLayout(p)
		if err != nil { // checkPayloadSchema has reported the error
			continue
		}

		subject := Subject(p)
		others := cmp.Or(shared[subject], own)
		if !p.Format.Bare { // a new field only makes a new version
			others = others.nextVersionAfter(own)
		}
		shared[subject] = others

		changes := own.describeChanges(others)
		if changes == "" && p.Format.Bare {
			changes = others.describeChanges(own)
		}
		if changes == "" {
			continue
		}

		f := finding.Warning(finding.Schemas,
			fmt.Sprintf("%s shares the subject %s with a table that needs a different schema (%s)", p.Table, subject, changes),
			"the table that publishes first sets the subject's schema; if the registry rejects the second table's schema, "+
				"the first row that does not fit the registered schema blocks the whole pipeline",
			"in the table rule, set a different topic, or set subject: topic_record")
		if p.Format.Bare {
			f.Fix = "in the table rule's key_format, change the event name (the part before the #), for example to {table}"
		}
		found = append(found, f)
	}
	return found
}

func (r *Registry) checkPayloadSchema(ctx context.Context, p *route.PayloadLayout) kafkasync.Finding {
	wanted, err := FromPayloadLayout(p)
	if err != nil {
		return kafkasync.FindingOf(finding.Schemas, err)
	}

	what := fmt.Sprintf("the schema of %s is registered under subject %s", p.Table, Subject(p))
	dryRun := func(ctx context.Context, subject string, s *Schema) (id int, rejected, err error) {
		what = fmt.Sprintf("the schema of %[2]s will be registered under subject %[1]s with the table's next message", subject, p.Table)
		if latest, err := r.client.fetchLatestVersion(ctx, subject, s.format); latest == nil {
			return 0, nil, err
		}
		return r.client.dryRunRegister(ctx, subject, s)
	}

	made, err := r.registerIfChanged(ctx, p, wanted, dryRun)

	switch {
	case err != nil:
		return kafkasync.FindingOf(finding.Schemas, err)
	case made.rejection != nil:
		f := kafkasync.FindingOf(finding.Schemas, made.rejection)
		f.Why = "kafkasync keeps encoding rows with the previous schema; " +
			"the first row that does not fit that schema blocks the whole pipeline"
		return f
	case p.Format.Name == route.Protobuf:
		names := made.schema.fieldNames()
		for i, name := range names {
			if at := slices.IndexFunc(names[:i], func(other string) bool { return protobufNamesCollide(other, name) }); at >= 0 {
				return finding.Warning(finding.Schemas,
					fmt.Sprintf("the schema of %s has the fields %s and %s, whose JSON names clash", p.Table, names[at], name),
					"protoc rejects the schema, and so do consumers that use protoc to load it",
					"if both fields are columns of the table, rename one under payload: in the table rule; "+
						"if the subject already has both fields, set a different topic")
			}
		}
	}
	return finding.OK(finding.Schemas, what)
}
