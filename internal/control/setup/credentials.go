package setup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

func hasWildcard(pattern string) bool {
	_, _, literal := route.ParseTablePattern(pattern)
	return !literal
}

// findCredentials returns the tables that publish a credential although the config file does not
// name them, each with that column. seen must have been through a check of the database.
func findCredentials(ctx context.Context, cfg *config.Config, p config.Pipeline, seen *recordingRouter) (map[string]string, error) {
	isUnasked := func(table string) bool {
		ofStore := slices.ContainsFunc(cfg.Stores, func(s config.Store) bool { return s.Pipeline == p.Name && s.Table == table })
		return seen.IsUnnamed(table) && !ofStore
	}

	suspects := slicesx.SortedSet(slicesx.Filter(seen.tables, credential.IsTable), seen.withCredentialColumn)
	suspects = slicesx.Filter(suspects, isUnasked)
	if len(suspects) == 0 {
		return nil, nil
	}

	described, err := database.Describe(ctx, cfg, p, seen.Router, suspects)
	if err != nil {
		return nil, fmt.Errorf("looking for credentials in the keys of %s: %w", joinFirstFewNames(suspects), err)
	}

	found := map[string]string{}
	for table, d := range described {
		if column := publishedCredential(seen.Router, table, d); column != "" {
			found[table] = column
		}
	}
	return found, nil
}

// publishedCredential returns a column in a table's messages that looks like a credential, or "".
func publishedCredential(rules *route.Router, table string, d source.Description) string {
	key := d.PrimaryKey
	if len(key) == 0 { // the statement that check prints would publish the table
		key = d.AdvisedKey
	}
	return rules.CredentialIn(table, d.Columns, key, d.Types)
}

// checkCredentials warns of the credentials that a wildcard matches.
func checkCredentials(ctx context.Context, cfg *config.Config, p config.Pipeline, seen *recordingRouter) []kafkasync.Finding {
	found, err := findCredentials(ctx, cfg, p, seen)
	switch {
	case err != nil:
		return []kafkasync.Finding{finding.WarningOf(finding.Credentials, err)}
	case len(found) == 0:
		return nil
	}
	return []kafkasync.Finding{credentialsWarning(found)}
}

func credentialsWarning(columnByTable map[string]string) kafkasync.Finding {
	const maxRules = 20
	tables := slices.Sorted(maps.Keys(columnByTable))

	fix := []string{"put these rules first under the pipeline's tables, and leave out 'skip: true' where the column is no secret:"}
	for _, table := range tables[:min(len(tables), maxRules)] {
		match, _ := yamlScalar(escapeReferences(table)) // any string can be encoded
		fix = append(fix, "  - {match: "+match+", skip: true}")
	}
	if len(tables) > maxRules {
		fix = append(fix, "for the same table in many schemas, write * in place of the schema")
	}
	fix = append(fix, "if a table was published already, delete its topic, and revoke those sessions or tokens")

	columns := slicesx.Map(tables, func(table string) string { return table + "." + columnByTable[table] })
	return finding.Warning(finding.Credentials,
		"a wildcard rule matches columns that look like credentials: "+joinFirstFewNames(columns),
		"such a table is withheld, unless it was published before; then whoever reads its topic could use these sessions or tokens",
		strings.Join(fix, "\n"))
}
