package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Store is one entry of the `stores` list: documents that kafkasync keeps equal to a query.
type Store struct {
	Name     string
	Pipeline string
	Table    string          // the root table: one document per row; with Tenants, such as tenant_*.products
	Tenants  *source.Tenants // nil unless the store serves a schema for each tenant

	Query     string // "": the row itself
	QueryAt   Place  // where the query starts
	QueryFile string // the file that holds the query; "": the config file

	// ConfirmsUTC is set by `time_zone: UTC`. Queries run in UTC either way.
	ConfirmsUTC bool

	Document string // the JSON column that is the whole document; "": each column is a field
	Target   targets.Config
	Embed    []embedding.Config
	// PassShare limits reconciliation (comparing all documents with the query) to this fraction of
	// one database connection's time, up to 1. Zero selects the default.
	PassShare float64
}

// SourceQuery returns the query that defines the store's documents.
func (s *Store) SourceQuery() source.Query {
	return source.Query{Table: s.Table, SQL: s.Query, Tenants: s.Tenants}
}

// TargetTableIn returns the table that the store writes in a pipeline's database; "" if the store's
// target is elsewhere.
func (s *Store) TargetTableIn(p *Pipeline) string {
	key := targets.Named(s.Target.Kind).TableKey
	if key == "" || p.Postgres.URL == "" || !server.SameDatabase(s.Target.TextSetting("url"), p.Postgres.URL) {
		return ""
	}
	return route.UnquoteTableName(s.Target.TextSetting(key))
}

// ChunkTablesIn is like TargetTableIn, for the tables that hold the chunks of the store's texts.
func (s *Store) ChunkTablesIn(p *Pipeline) (tables []string) {
	for _, e := range s.Embed {
		if schema, table, ok := source.ParseName(s.TargetTableIn(p)); ok && e.Chunk.Size > 0 {
			tables = append(tables, source.FullName(schema, table+"_"+e.To))
		}
	}
	return tables
}

// TablesWrittenByStores returns the tables that stores write in the database of the named pipeline.
func (c *Config) TablesWrittenByStores(pipelineName string) (tables []string) {
	p := c.findPipeline(pipelineName)
	if p == nil {
		return nil
	}

	for _, s := range c.Stores {
		if table := s.TargetTableIn(p); table != "" {
			tables = append(tables, table)
			tables = append(tables, s.ChunkTablesIn(p)...)
		}
	}
	return tables
}

// findPipeline returns the pipeline with this name, or nil.
func (c *Config) findPipeline(name string) *Pipeline {
	return slicesx.Find(c.Pipelines, func(p Pipeline) bool { return p.Name == name })
}

// Place is a position in the config file, or in a query file.
type Place struct {
	File         string
	Line, Column int // from 1
	// Block is set for a YAML literal block scalar (|), and for a query file. Each line of such a
	// value appears verbatim in the file, with the same indentation added to every line.
	Block bool
}

// ReferencedFilePaths returns the paths of the files that the store refers to.
func (s *Store) ReferencedFilePaths() []string {
	paths := s.Target.ReferencedFilePaths()
	if s.QueryFile != "" {
		paths = append(paths, s.QueryFile)
	}
	for _, e := range s.Embed {
		paths = append(paths, e.CA)
	}
	return paths
}

// isEmptyList reports whether a value is [], or is what remains of a list without its last entry.
func isEmptyList(node ast.Node) bool {
	list, isList := node.(*ast.SequenceNode)
	_, isNull := node.(*ast.NullNode)
	return isNull || isList && len(list.Values) == 0
}

// setStoreProblemsAside moves all problems after the first n to c.StoresProblem, because a mistake
// in a store must not keep a node from running its pipelines.
func (r *reader) setStoreProblemsAside(c *Config, n int) {
	if len(r.problems) > n {
		c.Stores = nil
		c.StoresProblem = slices.Clone(r.problems[n:])
		r.problems = r.problems[:n]
	}
}

// readStores reads the stores section. Its errors go to c.StoresProblem.
func (r *reader) readStores(o *yamlMapping, c *Config) {
	defer r.setStoreProblemsAside(c, len(r.problems))

	f, ok := o.get("stores")
	if !ok || isEmptyList(f.node) {
		return
	}
	entries, _ := r.readList(f, "write stores: as a list, in which each entry has name, table and a target, such as opensearch")

	names := map[string]bool{}
	var destinations []string   // by index in c.Stores
	var mappings []*yamlMapping // likewise
	for _, entry := range entries {
		s := r.readMapping(entry)
		var one Store
		if t, ok := s.readString("name"); ok {
			one.Name = t.value
			if r.checkName(t) && names[t.value] {
				r.reportProblem(t.at, fmt.Sprintf("two stores are named %s", t.quoted), "give each store a unique name")
			}
			names[t.value] = true
		}

		one.Pipeline = r.readStorePipelineName(s, c)
		one.Tenants = r.readTenants(s)
		one.Table = r.readStoreTable(s, c, &one)
		r.readStoreQuery(s, &one)
		one.ConfirmsUTC = s.readTimeZone()
		one.PassShare = s.readShare("reconcile_share")

		r.readStoreTarget(s, &one, c.Embedded)
		r.readDocumentColumn(s, &one)
		r.readEmbeddingConfigs(s, &one)

		destination := one.Target.Destination()
		if at := slices.Index(destinations, destination); at >= 0 && destination != "" {
			r.reportProblem(s.at, fmt.Sprintf("the stores %s and %s write to the same destination", c.Stores[at].Name, one.Name),
				"give each store its own index, table, prefix or stream")
		}

		destinations = append(destinations, destination)
		c.Stores = append(c.Stores, one)
		mappings = append(mappings, s)
	}

	for i, s := range mappings {
		r.checkTenants(s, &c.Stores[i], c)
	}
}

// readStoreTable returns a store's root table, with its schema.
func (r *reader) readStoreTable(s *yamlMapping, c *Config, one *Store) string {
	t, ok := s.readString("table")
	if ok && one.Tenants != nil {
		return r.qualifyTenantTable(t, one.Tenants)
	}

	if schema, _ := source.SplitName(t.value); strings.Contains(t.value, ".") && strings.ContainsAny(schema, "*?") {
		r.reportProblem(t.at, fmt.Sprintf("the table %s is a pattern, but a store has one table", t.quoted),
			fmt.Sprintf("for one store over a schema for each tenant, write tenants: {match: %q}, and the table without its schema", schema))
	}
	if !ok || strings.Contains(t.value, ".") {
		return t.value
	}

	for _, p := range c.Pipelines {
		if database := p.DefaultDatabase(); p.Name == one.Pipeline && database != "" {
			return source.FullName(database, route.UnquoteTableName(t.value))
		}
	}
	r.reportProblem(t.at, fmt.Sprintf("the table %s has no schema", t.quoted), "write schema.table, such as public."+t.value)
	return t.value
}

func (r *reader) readDocumentColumn(s *yamlMapping, one *Store) {
	t, ok := s.readString("document")
	kind, _ := targets.Find(one.Target.Kind)
	if ok && (kind.Exact || kind.IDsOnly) {
		r.reportProblem(t.at, fmt.Sprintf("%s cannot set document, because a %s target holds no JSON documents", s.path, kind.Name),
			"remove document")
	}
	one.Document = t.value
}

// readTimeZone reports whether a store confirms that its query runs in UTC.
func (m *yamlMapping) readTimeZone() bool {
	t, ok := m.readString("time_zone")
	if ok && t.value != "UTC" {
		m.reportInvalidValue("time_zone", t, "write UTC, in which every query runs; name any other zone in the query, with AT TIME ZONE or CONVERT_TZ")
	}
	return ok
}

func (m *yamlMapping) readShare(key string) float64 {
	t, ok := m.readString(key)
	share := parsePercentage(t.value)
	if ok && share == 0 {
		m.reportInvalidValue(key, t, "write a percentage from 0.1% to 100%, such as 5%")
	}
	return share
}

func (m *yamlMapping) readBackgroundShare() float64 {
	t, ok := m.readString("background_share")
	if !ok {
		return 0.01
	}

	share := parsePercentage(t.value)
	if share == 0 && t.value != "off" {
		m.reportInvalidValue("background_share", t, "write a percentage from 0.1% to 100%, such as 1%, or off")
	}
	return share
}

// parsePercentage returns a percentage as a fraction: 0.05 for "5%". It returns 0 if text is not a
// percentage from 0.1% to 100%.
func parsePercentage(text string) float64 {
	number, isPercent := strings.CutSuffix(text, "%")
	percent, err := strconv.ParseFloat(number, 64)
	if isPercent && err == nil && percent >= 0.1 && percent <= 100 {
		return percent / 100
	}
	return 0
}

// readStorePipelineName returns the name of the pipeline that publishes the store's table.
func (r *reader) readStorePipelineName(s *yamlMapping, c *Config) string {
	names := slicesx.Map(c.Pipelines, func(p Pipeline) string { return p.Name })
	t, ok := s.readString("pipeline")
	switch {
	case !ok && len(names) == 1:
		return names[0]
	case !ok && len(names) > 1:
		s.requireKey("pipeline", "name the pipeline that publishes the table: "+strings.Join(names, " or "))
	case ok && !slices.Contains(names, t.value):
		r.reportProblem(t.at, fmt.Sprintf("there is no pipeline %s", t.quoted),
			typo.DidYouMean(t.value, names, "the pipelines are "+strings.Join(names, ", ")))
	}
	return t.value
}

// filePositionOf returns where a scalar begins in the file. A block scalar (| or >) begins on the
// next line.
func (r *reader) filePositionOf(t scalarValue) Place {
	at := Place{File: r.file, Line: 1, Column: 1}
	if t.at == nil || t.at.Position == nil {
		return at
	}

	at.Line, at.Column = t.at.Position.Line, t.at.Position.Column
	switch t.at.Type {
	case token.LiteralType, token.FoldedType:
		at.Line++
		at.Block = t.at.Type == token.LiteralType
		for _, line := range r.redacted.lines[min(at.Line-1, len(r.redacted.lines)):] {
			if indent := slices.IndexFunc(line, func(c rune) bool { return c != ' ' && c != '\r' }); indent >= 0 {
				at.Column = indent + 1
				break
			}
		}
	case token.SingleQuoteType, token.DoubleQuoteType:
		at.Column++
	default:
	}
	return at
}

// readStoreTarget reads a store's target, the system that it writes to. A store has only one
// target.
func (r *reader) readStoreTarget(s *yamlMapping, one *Store, embedded bool) {
	for _, kind := range targets.All() {
		f, ok := s.get(kind.Name)
		if !ok {
			continue
		}
		if one.Target.Kind != "" {
			r.reportProblem(f.key, s.path+" has more than one target (destination system)", "define a separate store for each target")
			continue
		}

		for _, key := range []string{"query", "query_file"} {
			if query, ok := s.get(key); ok && kind.IDsOnly {
				r.reportProblem(query.key,
					fmt.Sprintf("%s cannot have a query, because a %s target receives row ids instead of documents", s.path, kind.Name),
					"remove "+key+"; to add columns to the stream entries, set payload: in the table's rule")
			}
		}
		if embedded && kind.IDsOnly {
			r.reportProblem(f.key, kind.Name+" cannot be used with kafka: embedded, because the embedded broker loses unread messages "+
				"on restart, so the stream could miss deletes",
				"replace kafka: embedded with kafka: {brokers: [HOST:PORT]}")
		}

		one.Target.Kind = kind.Name
		o := r.readMapping(f)
		for _, key := range kind.Keys {
			r.readStoreTargetSetting(o, key, &one.Target)
		}
	}

	if one.Target.Kind == "" && !s.notAMapping {
		r.reportProblem(s.at, s.path+" has no target (destination system)",
			"add one of these keys, and set url under it: "+strings.Join(targets.Names(), ", "))
	}
}

// readStoreTargetSetting validates one key of a target, and stores its value.
func (r *reader) readStoreTargetSetting(o *yamlMapping, key targets.Key, into *targets.Config) {
	switch key.Type {
	case targets.List:
		if f, ok := o.get(key.Name); ok {
			into.Set(key.Name, r.readColumnNames(f, key.Fix)...)
		}
	case targets.Number:
		into.Set(key.Name, strconv.Itoa(o.readNumber(key.Name)))
	case targets.Text, targets.Secret, targets.File:
		f, _ := o.get(key.Name)
		if _, isList := f.node.(*ast.SequenceNode); isList && key.ListFix != "" {
			r.reportProblem(f.key, f.path+" must be a single value, but is a list", key.ListFix)
			return
		}

		t, ok := o.readString(key.Name)
		if !ok {
			return
		}
		if key.Translate != nil {
			var err error
			if t.value, err = key.Translate(t.value); err != nil {
				r.reportProblem(t.at, f.path+" "+err.Error(), key.Fix)
				return
			}
		}

		if key.Type == targets.Secret {
			t.value = t.secret
		}
		into.Set(key.Name, t.value)

		if key.Check == nil {
			return
		}
		if what, fix := key.Check(joinKeyPath(o.path, key.Name), t.value, t.quoted); what != "" {
			r.reportProblem(t.at, what, fix)
		}
	}
}
