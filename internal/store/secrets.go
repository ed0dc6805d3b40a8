package store

import (
	"context"
	"fmt"
	"sync"

	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// secretFilter keeps the credentials that a migration has added out of the documents of a store
// without a query. It judges each loaded row, because no periodic check would come in time.
type secretFilter struct {
	secrets *record.Secrets
	onNew   func() // is called when a column is first left out

	verdicts sync.Map // by column; matching each row's names would be slow
}

func (f *secretFilter) leavesOut(field source.Field) bool {
	type column struct {
		name        string
		baseType    source.BaseType
		key, tenant bool
	}

	key := column{field.Name, field.Type, field.Key, field.Tenant}
	if verdict, ok := f.verdicts.Load(key); ok {
		return verdict.(bool) //nolint:forcetypeassert // the map holds nothing else
	}

	isSecret := credential.IsSecretColumn(source.ResultColumn{Name: field.Name, Type: field.Type, Key: field.Key, Tenant: field.Tenant})
	verdict := isSecret && f.secrets.LeavesOut(field.Name)
	f.verdicts.Store(key, verdict)
	if verdict {
		f.onNew()
	}
	return verdict
}

// recordCopiedSecrets lets a generation from before format 13 keep the fields that it has.
func (a *analyzer) recordCopiedSecrets(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	s := a.gen.store
	if known.Secrets != nil || !known.Definition.CopiesRows() || s.cfg.Columns == nil {
		return nil
	}

	columns, err := s.cfg.Columns(ctx, known.Definition.SourceQuery())
	if err != nil {
		return fmt.Errorf("reading the columns of %s: %w", known.Definition.Table, err)
	}

	copied := source.ColumnNames(slicesx.Filter(columns, credential.IsSecretColumn))
	return s.leader.Send(ctx, record.Event{Generation: known.Name, Secrets: &record.Secrets{Copied: copied}})
}
