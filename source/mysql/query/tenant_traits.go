package query

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// maxCachedTraits bounds the memory that the tables of altered and dropped tenants take.
const maxCachedTraits = 200_000

// traitCache holds source.TableState.Traits. Only SHOW CREATE TABLE shows a foreign key's actions
// to a user who may only read, and that takes a round trip for each table of each tenant.
type traitCache struct {
	mu     sync.Mutex
	traits map[tableVersion]string
}

// tableVersion has the versions of all listed tables of a schema, because renaming one of them
// changes the foreign keys of the others.
type tableVersion struct {
	table    tableName
	versions string
}

// read returns the traits of the listed tables.
func (c *traitCache) read(ctx context.Context, session *server.Session, listed []listedTable) (map[tableName]string, error) {
	versions := map[string]string{}
	for _, t := range listed {
		versions[t.Table.Schema] += t.Version + ","
	}

	all := make(map[tableName]string, len(listed))
	for _, t := range listed {
		key := tableVersion{t.Table, versions[t.Table.Schema]}
		if all[t.Table] = c.get(key); all[t.Table] != "" || t.Kind == "VIEW" {
			continue
		}

		shown, err := server.QueryRow[struct{ Table, SQL string }](ctx, session, listingTenants,
			"SHOW CREATE TABLE "+server.QuoteTable(t.Table.Schema, t.Table.Name))
		switch {
		case err == nil:
			all[t.Table] = traitsOf(shown.SQL)
		case server.IsMissingPrivilege(err): // with grants on columns, the analysis assumes a cascade
		case errors.As(err, new(*mysql.MyError)): // the table is locked, broken or gone
			all[t.Table] = "unknown in " + t.Table.Schema
		default:
			return nil, err
		}

		if err == nil && t.Version != "" {
			c.put(key, all[t.Table])
		}
	}
	return all, nil
}

func (c *traitCache) get(key tableVersion) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.traits[key]
}

func (c *traitCache) put(key tableVersion, traits string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.traits == nil || len(c.traits) >= maxCachedTraits {
		c.traits = map[tableVersion]string{}
	}
	c.traits[key] = traits
}

// incidental matches what differs in the definitions of tables that are alike: the names of indexes
// and constraints, and all that follows the engine, such as the next AUTO_INCREMENT value.
var incidental = regexp.MustCompile(`(?ms)^(  (?:[A-Z]+ )?KEY|  CONSTRAINT) ` + shownName + `|,$|^(\) ENGINE=\w+).*`)

// traitsOf returns a digest of the output of SHOW CREATE TABLE.
func traitsOf(definition string) string {
	lines := strings.Split(incidental.ReplaceAllString(definition, "$1$2"), "\n")
	slices.Sort(lines)
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte(strings.Join(lines, "\n"))))
}
