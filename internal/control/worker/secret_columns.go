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

// DiagnoseSecretColumns warns of the passwords or tokens in the table of a store without a query. A
// caller that knows the store to be new makes the warning an error.
func (s *Store) DiagnoseSecretColumns(ctx context.Context) (found []kafkasync.Finding, _ error) {
	if s.Query != "" || s.Document != "" {
		return nil, nil
	}

	columns, err := s.Columns(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the columns of %s: %w", s.Table, err)
	}

	known := s.copying.Load()
	var unknown, copied, leftOut, others []string
	for _, c := range columns {
		switch {
		case c.Tenant:
		case !credential.IsSecretColumn(c):
			others = append(others, c.Name)
		case known == nil:
			unknown = append(unknown, c.Name)
		case known.Secrets.LeavesOut(c.Name):
			leftOut = append(leftOut, c.Name)
		default:
			copied = append(copied, c.Name)
		}
	}

	fix := "add this line to the store, which selects the other columns, and add any that is no secret:\n" +
		step.Config("  query: "+quote.ConfigValue(s.selectSQL(others))) + "\n" +
		"then run: " + step.Command("kafkasync reload")
	warn := func(names []string, subject, why string) {
		if len(names) == 0 {
			return
		}

		const maxListed = 8
		f := finding.Warning(finding.SecretColumns,
			subject+" columns that look like credentials: "+human.AbridgedList(names, maxListed), why, "")
		f.Fix, f.Steps = fix.Fields()
		found = append(found, f)
	}

	const leak = "whoever reads the target would get these passwords, hashes or tokens"
	warn(unknown, "the store has no query, and its table has", leak+", unless they were added after the store's first load")
	warn(copied, "without a query, the documents have", leak)
	warn(leftOut, "the store has left out new", "the documents lack these fields")
	return found, nil
}

// documentColumns returns the columns that the target gets. A store that has not run gets no secrets.
func (s *Store) documentColumns(ctx context.Context) ([]source.ResultColumn, error) {
	columns, err := s.Columns(ctx)
	if err != nil || !s.Definition.CopiesRows() {
		return columns, err
	}

	known := s.copying.Load()
	return slicesx.WithoutFunc(columns, func(c source.ResultColumn) bool {
		return credential.IsSecretColumn(c) && (known == nil || known.Secrets.LeavesOut(c.Name))
	}), nil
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
