package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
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
	if i.Store+i.Table+i.QueryFile+i.Index+i.Embed+i.EmbedModel+i.Tenants == "" && len(i.Except) == 0 && !i.EmbedChunks {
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

// kind returns the kind of the store's target.
func (s *draftStore) kind() targets.Kind {
	return targets.Named(s.Target)
}

// targetURL returns the URL as the config parser will read it.
func (s *draftStore) targetURL() string {
	address := os.ExpandEnv(s.URL)
	if translate := s.kind().Keys[0].Translate; translate != nil { // the key url
		translated, _ := translate(address) // the parser reports the error
		return cmp.Or(translated, address)
	}
	return address
}

// qualifyTableAndDeriveName qualifies the store's table name with its schema, and names the store
// after the table. knownTables lists the database's tables; it may be nil.
func (s *draftStore) qualifyTableAndDeriveName(schema string, knownTables []string) error {
	if !strings.Contains(s.Table, ".") {
		named := slicesx.WithoutFunc(knownTables, func(full string) bool {
			_, name := source.SplitName(full)
			return name != s.Table
		})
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
	if rename := s.kind().Rename; rename != nil {
		s.Name = rename(s.Name)
	}
	return nil
}

// renderYAML returns the store's entry for the "stores" list of the config file.
func (s *draftStore) renderYAML() (string, error) {
	var form strings.Builder
	form.WriteString(draftStoreText)
	for line := range strings.Lines(s.kind().Template) {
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
		err = &kafkasync.Fault{Class: kafkasync.Stop, Kind: f.Kind, What: f.What, Fix: f.Fix}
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
	if err == nil {
		return true
	}

	_, fault := kafkasync.FaultOf(err)
	return fault.Kind != faultkind.View && strings.Contains(err.Error(), table)
}

// missingTableError returns the error for a store's table that is not among the visible tables.
func missingTableError(table string, tables []string, cause error) error {
	listed := joinFirstFewNames(slicesx.Map(tables, quote.Name))
	fix := typo.DidYouMean(table, tables, "the tables are "+cmp.Or(listed, "all hidden, or the database is empty"))
	if errors.As(cause, new(*source.DeniedError)) {
		_, fault := kafkasync.FaultOf(cause)
		fix += "\nif the table exists:\n" + fault.Fix
	}
	return usageErrorf("table %s does not exist, or is not visible to the database user: %s", table, fix)
}

// nextSteps returns the steps that remain until the store has its documents.
func (s *draftStore) nextSteps(file string, nodes []config.Node, problems []Finding, lacksIndexMapping bool) string {
	where, _ := renderTemplate(s.kind().Destination, s) // a test executes the templates of all targets
	steps := formatFixes(problems)
	if lacksIndexMapping {
		steps += formatRerunInstruction(file)
	}

	loader := "run"
	if len(nodes) > 1 {
		loader = "stores"
	}
	return steps + formatNextCommands(file, nodes, true) +
		fmt.Sprintf("\n'kafkasync %s' loads the store, and keeps it in sync. The documents appear %s; "+
			"'kafkasync status' shows the progress.\n", loader, where)
}
