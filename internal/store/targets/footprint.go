package targets

import (
	"cmp"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Footprint lists the names that a target uses on its server, such as keys, tables or aliases. Two
// stores whose footprints overlap can overwrite, delete or serve each other's documents.
type Footprint struct {
	noun    string   // what a name is, such as "Redis key"
	servers []string // the server's addresses, each in one spelling

	names  []string // no other store may use them
	shared []string // other stores may use them too, but only as shared names
	secret bool     // the names must not be shown

	// The target also generates names, which consist of prefix and a rest. rest matches those; it
	// is nil if they are document IDs. prefix is "" if the target generates no names.
	prefix string
	rest   *regexp.Regexp
}

// DependsOnIDs reports whether the names contain document IDs, so that Overlap needs the columns.
func (f *Footprint) DependsOnIDs() bool { return f.prefix != "" && f.rest == nil }

// Overlap describes what another target can use of the names that belong to f, as in "the table
// search.products". It returns "" if there is nothing. The reverse needs a call of its own.
//
// columns are those of f's query, with SQLType. Without them, document IDs are not considered.
func (f *Footprint) Overlap(other *Footprint, columns []source.ResultColumn) string {
	if !slices.ContainsFunc(f.servers, func(server string) bool { return slices.Contains(other.servers, server) }) {
		return ""
	}

	for _, name := range slices.Concat(other.names, other.shared) {
		rest, generated := strings.CutPrefix(name, f.prefix)
		switch {
		case !slices.Contains(f.names, name) && (f.prefix == "" || !generated || !f.mayGenerate(rest, columns)):
		case f.secret:
			return "the same " + f.noun
		case other.DependsOnIDs():
			return "the " + f.noun + "s that begin with " + name
		default:
			return "the " + f.noun + " " + name
		}
	}
	return ""
}

var (
	startOfInteger = regexp.MustCompile(`^-?\d*$`)
	startOfUUID    = regexp.MustCompile(`^[0-9a-f-]*$`)
)

// mayGenerate reports whether the target can generate a name with rest after its prefix. A rest
// that only begins a document ID counts too, because another target may append its own IDs.
func (f *Footprint) mayGenerate(rest string, columns []source.ResultColumn) bool {
	if f.rest != nil {
		return f.rest.MatchString(rest)
	}

	key := source.KeyColumns(columns)
	switch {
	case strings.HasPrefix(rest, "kafkasync:"): // the target's metadata
		return true
	case len(key) == 0:
		return false
	case len(key) > 1:
		return strings.HasPrefix(rest, "[")
	case slices.Contains([]source.BaseType{source.TypeInt, source.TypeBigInt, source.TypeUnsigned}, key[0].Type):
		return startOfInteger.MatchString(rest)
	case key[0].SQLType == "uuid":
		return startOfUUID.MatchString(rest)
	}
	return true
}

// serverOf returns a URL's host and port without their variations in spelling, and the parsed URL.
// It resolves no host name except localhost.
func serverOf(address string) (string, *url.URL) {
	u, err := url.Parse(address)
	if err != nil { // the target reports that
		return address, &url.URL{}
	}

	host := source.CanonicalHost(u.Hostname())
	defaultPorts := map[string]string{"http": "80", "https": "443", "redis": "6379", "rediss": "6379"}
	return net.JoinHostPort(host, cmp.Or(u.Port(), defaultPorts[u.Scheme])), u
}

// generationName matches the end of the name of a store's index, and of that index's write alias.
var generationName = regexp.MustCompile(`^\d{8}-\d{6}(-write)?$`)

// indexFootprint takes the aliases of the settings file. Several stores may join one of those.
func indexFootprint(c Config, aliases []string) Footprint {
	server, u := serverOf(c.TextSetting("url"))
	alias := c.TextSetting("index")

	return Footprint{
		noun:    "index or alias",
		servers: []string{"search " + server + strings.TrimRight(u.Path, "/")},
		names:   []string{alias},
		shared:  aliases,
		prefix:  alias + cmp.Or(c.TextSetting("separator"), "-"),
		rest:    generationName,
	}
}

func tableFootprint(c Config) Footprint {
	f := Footprint{noun: "table"}
	for _, address := range server.DatabaseAddresses(c.TextSetting("url")) {
		f.servers = append(f.servers, "postgres "+address)
	}

	schema, table, _ := source.ParseName(c.TextSetting("table"))
	f.names = []string{source.FullName(schema, table)}
	for _, field := range c.Chunks {
		f.names = append(f.names, source.FullName(schema, table+"_"+field))
	}
	return f
}

// redisKeysFootprint is the footprint of some fixed keys.
func redisKeysFootprint(c Config, keys ...string) Footprint {
	server, u := serverOf(c.TextSetting("url"))
	database := strings.TrimLeft(u.Path, "/0")

	return Footprint{noun: "Redis key", servers: []string{"redis " + server + "/" + database}, names: keys}
}

// redisPrefixFootprint lists the prefix among its names, in place of all keys that begin with it.
func redisPrefixFootprint(c Config) Footprint {
	f := redisKeysFootprint(c, c.TextSetting("prefix"))
	f.prefix = c.TextSetting("prefix")
	return f
}

// endpointFootprint treats a URL as one store's, because a receiver need not look at the store's
// name in a request. It would then apply one store's delete_older to the documents of all.
func endpointFootprint(c Config) Footprint {
	server, u := serverOf(c.TextSetting("url"))

	return Footprint{noun: "url", servers: []string{"http " + server}, names: []string{u.RequestURI()}, secret: true}
}
