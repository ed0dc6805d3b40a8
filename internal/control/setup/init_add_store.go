package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/source"
)

// instructionsForAddingStore returns the lines that the user must add to an existing config file
// for a new store, and the SQL to run in the database.
func (i *Init) instructionsForAddingStore(ctx context.Context, s *draftStore) (*Result, error) {
	cfg, err := i.loadExistingConfig()
	if err != nil {
		return nil, err
	}
	if known := i.findMatchingStore(cfg, s); known != nil {
		return i.writeMissingMappings(ctx, cfg, []*config.Store{known})
	}

	p, err := i.choosePipeline(cfg, s)
	if err != nil {
		return nil, err
	}

	var text strings.Builder
	fmt.Fprintf(&text, "# %s already exists and was not changed. The store needs the following additions.\n", i.File)
	if cfg.HTTP.Token == "" {
		fmt.Fprintf(&text, "\n# Add to the http section, and restart the nodes:\n  token: %s\n", rand.Text())
	}
	text.WriteString(overrideExcludingRule(&p, s.Table))

	problems, err := s.findProblems(ctx, *cfg, p)
	if err != nil {
		return nil, err
	}
	entry, err := s.renderYAML()
	if err != nil {
		return nil, err
	}
	problems = append(s.checkDestination(ctx, *cfg, p), problems...)

	if len(cfg.Stores) > 0 || cfg.StoresProblem != nil {
		text.WriteString("\n# Add to the stores section:\n" + entry)
	} else {
		text.WriteString("\n# Add at the end of the file:\nstores:\n" + entry)
	}
	if where := s.whereToEdit(i.File); where != "" {
		text.WriteString("# " + where)
	}

	return &Result{
		Summary:  text.String(),
		Heading:  "Problems found with the query:",
		Problems: replaceSQLWithSeeBelow(problems),
		Next: "If the node is running, run 'kafkasync reload' after you edit the stores section, " +
			"or restart it if you also edit other sections. Next:\n" + s.nextSteps(i.File, cfg.Cluster.Nodes, problems, false),
	}, nil
}

// findProblems returns the errors and warnings about a store's query. It adds any finding of the
// database check that has an SQL fix.
func (s *draftStore) findProblems(ctx context.Context, cfg config.Config, p config.Pipeline) ([]Finding, error) {
	q := s.asConfigured(&p).SourceQuery()
	var found []kafkasync.Finding
	trace, rules, err := s.traceDependencies(ctx, &cfg, p)
	switch {
	case errors.As(err, new(*source.DeniedError)):
		found = append(diagnoseDeniedQuery(err, rules, q), kafkasync.FindingOf(finding.StoreQuery, err))
	case err != nil:
		return nil, err
	default:
		found = append(query.DiagnoseTableSyncModes(rules, q, trace), query.DiagnoseAggregates(s.Query, p.MySQL.Flavour)...)
	}

	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return nil, fmt.Errorf("reading the table rules of pipeline %s: %w", p.Name, err)
	}
	cfg.Stores = append(slices.Clone(cfg.Stores), *s.asConfigured(&p))
	ofSource := checkSource(ctx, &cfg, p, newRecordingRouter(router), database.CheckOptions{})
	found = append(found, slices.DeleteFunc(ofSource, func(f kafkasync.Finding) bool { return f.SQL == "" })...)
	return errorsAndWarnings(inPipeline("", found)), nil
}

// overrideExcludingRule changes p so that the table is published, if a rule excludes it. Later
// checks then see the table as published. It returns instructions for making the same edit in the
// config file, or "" if no rule excludes the table.
func overrideExcludingRule(p *config.Pipeline, table string) string {
	at := slices.IndexFunc(p.Rules, func(r route.Rule) bool { return route.PatternIncludes(r.Match, table) })
	how := "add this as the first rule under tables:\n      - match: " + quote.ConfigValue(table)
	switch {
	case at >= 0 && p.Rules[at].Unpublished: // edit the rule in place, to keep its touches
		p.Rules = slices.Clone(p.Rules)
		p.Rules[at].Unpublished = false
		how = "remove 'publish: false' from the rule for " + p.Rules[at].Match
	case at >= 0 && p.Rules[at].Skip:
		p.Rules = append([]route.Rule{{Match: table}}, p.Rules...)
	default:
		return ""
	}
	return fmt.Sprintf("\n# To publish %s in pipeline %s, %s\n", table, p.Name, how)
}

// choosePipeline returns the pipeline in an existing config file to which a new store belongs. It
// also qualifies the store's table with a schema, and gives the store a name that is still unused.
func (i *Init) choosePipeline(cfg *config.Config, s *draftStore) (config.Pipeline, error) {
	p, err := i.findPipeline(cfg)
	if err != nil {
		return p, err
	}

	if len(cfg.Pipelines) > 1 {
		s.Pipeline = p.Name
	}
	if err := s.qualifyTableAndDeriveName(defaultSchema(&p), nil); err != nil {
		return p, err
	}

	name := s.Name
	for n := 2; slices.ContainsFunc(cfg.Stores, func(other config.Store) bool { return other.Name == s.Name }); n++ {
		s.Name = fmt.Sprintf("%.36s_%d", name, n)
	}
	return p, nil
}

// findPipeline returns the pipeline that --pipeline names, or the only one.
func (i *Init) findPipeline(cfg *config.Config) (config.Pipeline, error) {
	names := database.PipelineNames(cfg)
	at := slices.Index(names, cmp.Or(i.Pipeline, names[0]))
	if at < 0 || i.Pipeline == "" && len(names) > 1 {
		return config.Pipeline{}, usageErrorf("cannot tell which pipeline in %s the store belongs to: use --pipeline %s",
			i.File, strings.Join(names, " or "))
	}
	return cfg.Pipelines[at], nil
}

// defaultSchema returns the schema of a table name that has none. It is "" if a MySQL URL names no
// database.
func defaultSchema(p *config.Pipeline) string {
	if p.Postgres.URL != "" {
		return "public"
	}
	return p.DefaultDatabase()
}
