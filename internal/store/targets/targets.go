// Package targets lists the kinds of target that a store can have. The config parser, `kafkasync
// init`, the store worker and the status all read this list, so a new kind needs only its own
// package and one entry in table.go.
package targets

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// Kind describes one kind of target.
type Kind struct {
	Name string // the target's key in a store
	Keys []Key  // the keys below Name

	// Purpose is the description that `kafkasync init` shows when it asks for a target. LocalURL is
	// the URL that init suggests, and may be empty.
	Purpose, LocalURL string

	// IDsOnly is set if the target receives messages instead of documents. Its store has no query.
	IDsOnly bool
	// Vectors is set if the target can store vector embeddings: its Reader is a
	// target.VectorReader. The `embed` setting requires that.
	Vectors bool
	// Chunks is set if the target can also store a vector for each chunk of a text.
	Chunks bool
	// Tenants is set if a store with the target may have tenants. The target has a Reader.
	Tenants bool
	// Exact is set if the target needs each column value in Postgres's lossless text format,
	// instead of as JSON: see source.Query.Exact.
	Exact bool
	// FiniteDates is set if the target cannot hold every date: see route.Encoding.
	FiniteDates bool

	// Namespace lists the config keys, such as "index", that select where on the server the
	// documents are kept. Two stores with the same url must differ in one of these settings.
	// Namespace is empty if the parser lets stores share a url. Footprint finds further overlaps.
	Namespace []string
	// TableKey is the config key that names the target's table, if its url is that of a Postgres
	// database. A pipeline may read the same database.
	TableKey string

	// Template is a text/template for the config lines that `kafkasync init` writes below "url".
	// .Name is the name of the store.
	Template string
	// Destination is a text/template that completes the sentence "The documents appear ..." of
	// `kafkasync init`. .Name is the name of the store.
	Destination string
	// Settings returns the text of the settings file that `kafkasync init` writes. It is nil if the
	// target has no such file. quotedIntegers are the columns that "bigint: string" affects.
	Settings func(ctx context.Context, dest target.Target, quotedIntegers []string, vectors []Vector) (string, error)
	// Rename turns a store name that `kafkasync init` has derived from a table name into a name
	// that the target accepts. It is nil if the target accepts any name.
	Rename func(name string) string

	// RejectionCauses completes the advice "correct the table rows" for a rejected document. If it
	// is "", the advice names the store's query and the index mapping.
	RejectionCauses string
	// OverlapFix is the advice if the footprints of two stores overlap; "" for the general advice.
	OverlapFix string

	// Locate returns where a generation's documents are, given the Opened.Place that was stored
	// with the generation, in any of its forms. It returns "" for the place of another kind. It is
	// nil if all generations share their place.
	Locate func(place, generation string) string

	// Open builds the target. It may read files, and connects to nothing.
	Open func(cfg Config, storeName string) (Opened, error)
}

// Vector is an embedding field from the store's `embed` setting, with the number of dimensions that
// its provider returns.
type Vector struct {
	Name       string
	Dimensions int
	Chunks     bool
}

// Type is the type of a config key's value.
type Type int

// The types that a target's setting in the config file can have.
const (
	Text   Type = iota
	Secret      // a setting for renewed.Secret, which errors and config excerpts never show
	File        // the path of a file that Open reads; a reload notices changes of its content
	Number      // a whole number from 1 to Key.Max
	List        // distinct names, at least one
)

// Key describes one key of a target in the config file.
type Key struct {
	Name     string
	Type     Type
	Required bool
	Fix      string // advice if the key is missing, or a List is malformed
	ListFix  string // advice if a Text is given as a list; optional
	Max      int    // of a Number; 0: no limit
	Path     bool   // a Text is the path of a file that the target reads again when it is renewed
	Header   bool   // a Secret is sent in an HTTP header, so it can hold no line break
	// Translate turns another program's spelling of a Text value into the target's own, before
	// Check. It may be nil. Its error follows the key's path in a sentence, and holds no secret.
	Translate func(value string) (string, error)
	// Check validates a Text value. It returns a description of the problem and a suggested remedy,
	// or two empty strings if the value is valid. path is the key's path in the config file, and
	// quoted is the value in a form that is safe to show.
	Check func(path, value, quoted string) (what, fix string)
}

// Opened is a target that is ready to use, together with a description of its configuration. If
// Place or Settings differs from the store's previous run, the store is reindexed.
type Opened struct {
	Target target.Target
	// Place says where on the server the documents are kept, such as "index products". Settings
	// holds the target's other settings that affect the documents. Both strings are hashed to
	// detect a changed configuration, so a release that formats either one differently would
	// reindex every existing store.
	Place    string
	Settings string
	Booleans []string // fields that the target expects as true or false

	Footprint Footprint
}

// Find returns the kind of target with the given name.
func Find(name string) (Kind, bool) {
	for _, k := range All() {
		if k.Name == name {
			return k, true
		}
	}
	return Kind{}, false
}

// Named is like Find, but returns the zero Kind for an unknown name.
func Named(name string) Kind {
	kind, _ := Find(name)
	return kind
}

// Names returns the names of all targets.
func Names() (names []string) {
	for _, k := range All() {
		names = append(names, k.Name)
	}
	return names
}

// Locate returns where a generation's documents are, such as "index products-20261121-103000". It
// returns "" if all generations share the place.
//
// It asks every kind, because a generation records its place, but not the kind of its target.
func Locate(place, generation string) (found string) {
	for _, k := range All() {
		if k.Locate != nil {
			found = cmp.Or(found, k.Locate(place, generation))
		}
	}
	return found
}

// ConfigKeyNames returns the names of the config keys that this kind of target accepts.
func (k Kind) ConfigKeyNames() (names []string) {
	for _, key := range k.Keys {
		names = append(names, key.Name)
	}
	return names
}

// Config holds the validated values of a store's target.
type Config struct {
	Kind   string // Kind.Name
	values map[string][]string

	// Columns returns the columns of the store's query. It does not come from the config file:
	// package worker sets it just before it opens the target.
	Columns func(ctx context.Context) ([]source.ResultColumn, error) `json:"-"`
	// Vectors names the fields that hold embeddings. Package worker sets it just before it opens
	// the target.
	Vectors []string `json:"-"`
	Chunks  []string `json:"-"` // those of Vectors that have chunks
	// TenantField is the field that names a document's tenant, or "". Package worker sets it.
	TenantField string `json:"-"`
	// Keys formats and parses the IDs of documents. It does not come from the config file: package
	// worker sets it just before it opens the target.
	Keys source.KeyCodec `json:"-"`
}

// Set stores the value of a key.
func (c *Config) Set(key string, value ...string) {
	if c.values == nil {
		c.values = map[string][]string{}
	}
	c.values[key] = value
}

// ListSetting returns the value of a List key.
func (c Config) ListSetting(key string) []string { return c.values[key] }

// TextSetting returns the value of a Text, Secret or File key, or "".
func (c Config) TextSetting(key string) string {
	if len(c.values[key]) == 0 {
		return ""
	}
	return c.values[key][0]
}

// NumberSetting returns the value of a Number key, or 0.
func (c Config) NumberSetting(key string) int {
	n, _ := strconv.Atoi(c.TextSetting(key)) // the parser has validated it
	return n
}

// ReferencedFilePaths returns the paths of the files that the target reads.
func (c Config) ReferencedFilePaths() (paths []string) {
	for _, key := range Named(c.Kind).Keys {
		if key.Type == File {
			paths = append(paths, c.ListSetting(key.Name)...)
		}
	}
	return paths
}

// Format prints only the kind, because values may be secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, c.Kind) }

// Destination identifies where the target writes. Two targets with the same destination would
// overwrite or delete each other's documents. It is "" if stores may share the target.
func (c Config) Destination() string {
	kind := Named(c.Kind)
	if len(kind.Namespace) == 0 || c.TextSetting("url") == "" {
		return ""
	}
	parts := []string{c.TextSetting("url")}
	for _, key := range kind.Namespace {
		parts = append(parts, key, c.TextSetting(key))
	}
	return strings.Join(parts, "\x00")
}
