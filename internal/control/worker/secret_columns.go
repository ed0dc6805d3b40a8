package worker

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// DiagnoseSecretColumns warns if a store copies passwords or tokens only because it has no query.
// A caller that knows the store to be new makes the warning an error.
func (s *Store) DiagnoseSecretColumns(ctx context.Context) ([]kafkasync.Finding, error) {
	if s.Query != "" || s.Document != "" {
		return nil, nil
	}

	columns, err := s.Columns(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the columns of %s: %w", s.Table, err)
	}

	var secrets, others []string
	for _, c := range columns {
		switch {
		case c.Tenant:
		case !c.Key && credential.IsSecret(c.Name) && credential.FitsType(c.Type):
			secrets = append(secrets, c.Name)
		default:
			others = append(others, c.Name)
		}
	}
	if len(secrets) == 0 {
		return nil, nil
	}

	const maxListed = 8
	f := finding.Warning(finding.SecretColumns,
		"without a query, the documents have columns that look like credentials: "+human.AbridgedList(secrets, maxListed),
		"whoever reads the target would get these passwords, hashes or tokens", "")
	fix := "add this line to the store, which selects the other columns, and add any that is no secret:\n" +
		step.Config("  query: "+quote.ConfigValue(s.selectSQL(others))) + "\n" +
		"then run: " + step.Command("kafkasync reload")
	f.Fix, f.Steps = fix.Fields()
	return []kafkasync.Finding{f}, nil
}

// selectSQL returns a query for some columns of the store's table.
func (s *Store) selectSQL(columns []string) string {
	quoteName := func(name string) string { return quote.PostgresName(name) }
	if s.pipeline.MySQL.Flavour != "" {
		quoteName = quote.MySQLName
	}

	schema, name := source.SplitName(s.Table)
	table := quoteName(name)
	if s.Tenants == nil {
		table = quoteName(schema) + "." + table
	}

	return "SELECT " + strings.Join(slicesx.Map(columns, quoteName), ", ") + " FROM " + table
}
