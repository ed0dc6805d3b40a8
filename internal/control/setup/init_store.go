package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// draftStore holds the settings of the store that 'kafkasync init' adds to the config file.
type draftStore struct {
	Name, Table string
	Pipeline    string          // "" if the file has only one
	Index       string          // the value of --index, or ""
	Tenants     *source.Tenants // nil: none
	Target, URL string          // the kind of target, and its address
	Settings    string          // the path of the settings file that init has written; "": none
	Embed       *draftEmbed     // nil: none

	draftQuery
}

// parseStoreFlags reads the flags for a store; it returns nil without them.
func (i *Init) parseStoreFlags() (*draftStore, error) {
	if i.Store == "" && i.Table == "" && i.QueryFile == "" && i.Index == "" && i.Embed+i.EmbedModel+i.Tenants == "" && len(i.Except) == 0 && !i.EmbedChunks {
		return nil, nil
	}
	s := &draftStore{Table: route.UnquoteTableName(i.Table), Index: i.Index}
	kind, err := s.setTarget(i.Store)
	switch {
	case err != nil:
		return nil, err
	case s.Table == "":
		return nil, usageErrorf("the store's table is missing: use --table TABLE to name the table that has one row per document")
	case i.Index != "" && !slices.Contains(kind.ConfigKeyNames(), "index"):
		return nil, usageErrorf("--index does not apply to the target %s", s.Target)
	case kind.IDsOnly && i.QueryFile != "":
		return nil, usageErrorf("--query does not apply to the target %s, which receives only ids", s.Target)
	}
	if err := i.parseTenantFlags(s, kind.Tenants); err != nil {
		return nil, err
	}
	if s.Embed, err = i.parseEmbedFlags(kind); err != nil {
		return nil, err
	}
	if i.QueryFile != "" {
		if s.draftQuery, err = readQuery(i.QueryFile, i.File); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// setTarget reads a value of --store, and returns the kind of target that it names.
func (s *draftStore) setTarget(flag string) (targets.Kind, error) {
	s.Target, s.URL, _ = strings.Cut(flag, "=")
	kind, known := targets.Find(s.Target)
	switch {
	case !known || s.URL == "":
		return kind, usageErrorf("--store is missing or invalid: expected one of %s=URL", strings.Join(targets.Names(), "=URL, "))
	case holdsPassword(s.URL):
		return kind, usageErrorf("the target's URL contains a password, which would be written to the config file: " +
			"put the password into an environment variable, and refer to it as in 'SCHEME://USER:${STORE_PASSWORD}@HOST'")
	}
	return kind, nil
}

// targetURL returns the URL as the config parser will read it.
func (s *draftStore) targetURL() string {
	address := os.ExpandEnv(s.URL)
	if kind, _ := targets.Find(s.Target); kind.Keys[0].Translate != nil { // the key url
		translated, _ := kind.Keys[0].Translate(address) // the parser reports the error
		return cmp.Or(translated, address)
	}
	return address
}

// qualifyTableAndDeriveName qualifies the store's table name with its schema, and names the store
// after the table. knownTables lists the database's tables; it may be nil.
func (s *draftStore) qualifyTableAndDeriveName(schema string, knownTables []string) error {
	if !strings.Contains(s.Table, ".") {
		named := slices.DeleteFunc(slices.Clone(knownTables), func(full string) bool { _, name := source.SplitName(full); return name != s.Table })
		if len(named) == 1 {
			schema, _ = source.SplitName(named[0])
		}
		if schema == "" {
			return usageErrorf("the table name must include its database, as in DATABASE.%s", s.Table)
		}
		s.Table = source.FullName(schema, s.Table)
	}
	_, name := source.SplitName(s.Table)
	s.Name = pipelineName(name)
	if kind, _ := targets.Find(s.Target); kind.Rename != nil {
		s.Name = kind.Rename(s.Name)
	}
	return nil
}

// renderYAML returns the store's entry for the "stores" list of the config file.
func (s *draftStore) renderYAML() (string, error) {
	kind, _ := targets.Find(s.Target)
	var form strings.Builder
	form.WriteString(draftStoreText)
	for line := range strings.Lines(kind.Template) {
		form.WriteString("      " + strings.TrimSuffix(line, "\n") + "\n")
	}
	return renderTemplate(form.String()+draftEmbedText, s)
}

const draftStoreText = `  - name: {{yaml .Name}}
{{- if .Pipeline}}
    pipeline: {{yaml .Pipeline}}
{{- end}}
{{- with .Tenants}}
    tenants:   # each has a schema of its own
      match: {{yaml .Match}}
{{- if .Except}}
      except:
{{- range .Except}}
        - {{yaml .}}
{{- end}}
{{- end}}
{{- end}}
    table: {{yaml .TableKey}}   # one document per row
{{- if .QueryFile}}
    query_file: {{path .QueryFile}}
{{- else if .Query}}
    query: |
{{.Block}}
{{- end}}
    {{.Target}}:
      url: {{yaml .URL}}
`

// traceDependencies finds the tables that the store's query reads. It also returns the pipeline's
// router, which says which tables are captured and to which topics they are published.
func (s *draftStore) traceDependencies(ctx context.Context, cfg *config.Config, p config.Pipeline) (*source.Trace, *route.Router, error) {
	trace, rules, err := findQueryDependencies(ctx, cfg, p, s.asConfigured(&p).SourceQuery())
	if errors.As(err, new(*source.QueryError)) {
		f := findingForQueryError(err, s.queryAt)
		if s.Query != "" { // the usual fix names the config file, which does not have the store yet
			f.Fix = "correct " + s.queryAt.File + ", and try again"
		}
		err = &kafkasync.Fault{Class: kafkasync.Stop, What: f.What, Fix: f.Fix}
	}
	return trace, rules, err
}

// addStore adds a store to the draft, if the database accepts its query.
func (d *configDraft) addStore(ctx context.Context, s *draftStore, file string, found catalog) (err error) {
	if d.Store, err = s.renderYAML(); err != nil {
		return err
	}
	cfg, err := d.parse(file)
	if err != nil {
		return err
	}

	d.store = s
	d.dependencies, err = s.findJoinedTables(ctx, cfg, cfg.Pipelines[0], found.tables)
	return err
}

// findJoinedTables returns the other tables that the store's query reads. It fails if the database
// lacks the store's table, or rejects the query for another reason than a missing privilege. tables
// lists the database's tables.
func (s *draftStore) findJoinedTables(ctx context.Context, cfg *config.Config, p config.Pipeline, tables []string) ([]string, error) {
	trace, _, err := s.traceDependencies(ctx, cfg, p)
	denied, isDenied := errors.AsType[*source.DeniedError](err)

	if s.Tenants != nil { // the error says if no tenant has the table
		tables = append(slices.Clip(tables), s.Table)
	}

	var read []string
	switch {
	case isDenied && (slices.Contains(tables, s.Table) || typo.Nearest(s.Table, tables) == ""): // MySQL hides unreadable tables
		read = denied.Tables
	case !slices.Contains(tables, s.Table) && (isDenied || isAboutMissingTable(err, s.Table)):
		return nil, missingTableError(s.Table, tables, err)
	case err != nil:
		return nil, fmt.Errorf("the config file was not written: %w", err)
	default:
		for i := range trace.Tables {
			read = append(read, trace.Tables[i].Table)
		}
	}
	return slices.DeleteFunc(read, func(table string) bool { return table == s.Table }), nil
}

// isAboutMissingTable reports whether err, which may be nil, adds nothing to "the table is
// missing". An error that does not name the table has another cause, such as a lost connection.
func isAboutMissingTable(err error, table string) bool {
	return err == nil || strings.Contains(err.Error(), table) && !strings.Contains(err.Error(), table+" is a view")
}

// missingTableError returns the error for a store's table that is not among the visible tables.
func missingTableError(table string, tables []string, cause error) error {
	fix := typo.DidYouMean(table, tables, "the tables are "+cmp.Or(joinFirstFewNames(tables), "all hidden, or the database is empty"))
	if errors.As(cause, new(*source.DeniedError)) {
		_, fault := kafkasync.FaultOf(cause)
		fix += "\nif the table exists:\n" + fault.Fix
	}
	return usageErrorf("table %s does not exist, or is not visible to the database user: %s", table, fix)
}

// nextSteps returns the steps that remain until the store has its documents.
func (s *draftStore) nextSteps(file string, problems []Finding, lacksIndexMapping bool) string {
	kind, _ := targets.Find(s.Target)
	where, _ := renderTemplate(kind.Destination, s) // a test executes the templates of all targets
	steps := formatFixes(problems)
	if lacksIndexMapping {
		steps += formatRerunInstruction(file)
	}
	return steps + formatNextCommands(file) +
		fmt.Sprintf("\n'kafkasync run' loads the store, and keeps it in sync. The documents appear %s; "+
			"'kafkasync status' shows the progress.\n", where)
}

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
		Summary: text.String(), Heading: "Problems found with the query:", Problems: replaceSQLWithSeeBelow(problems),
		Next: "If the node is running, run 'kafkasync reload' after you edit the stores section, " +
			"or restart it if you also edit other sections. Next:\n" + s.nextSteps(i.File, problems, false),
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
		found = append(diagnoseDeniedQuery(err, rules, q), kafkasync.FindingOf("S02", err))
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
	ofSource := checkSource(ctx, &cfg, p, &recordingRouter{Router: router}, database.CheckOptions{})
	found = append(found, slices.DeleteFunc(ofSource, func(f kafkasync.Finding) bool { return f.SQL == "" })...)
	return errorsAndWarnings(inPipeline("", found)), nil
}

// overrideExcludingRule changes p so that the table is published, if a rule excludes it. Later
// checks then see the table as published. It returns instructions for making the same edit in the
// config file, or "" if no rule excludes the table.
func overrideExcludingRule(p *config.Pipeline, table string) string {
	at := slices.IndexFunc(p.Rules, func(r route.Rule) bool { return route.PatternIncludes(r.Match, table) })
	how := "add this as the first rule under tables:\n      - match: " + table
	switch {
	case at >= 0 && p.Rules[at].Unpublished: // edit the rule in place, to keep its touches
		p.Rules = slices.Clone(p.Rules)
		p.Rules[at].Unpublished, how = false, "remove 'publish: false' from the rule for "+p.Rules[at].Match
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
	for n, name := 2, s.Name; slices.ContainsFunc(cfg.Stores, func(other config.Store) bool { return other.Name == s.Name }); n++ {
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
