package sim

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// TypeGuesser takes the field name for an integer, even after MapAsDouble.
type TypeGuesser struct {
	target.MappingChecker

	Doubles sync.Map // the fields of MapAsDouble, by generation
}

func (*TypeGuesser) CheckMapping(context.Context) ([]kafkasync.Finding, error) { return nil, nil }

func (*TypeGuesser) FindCutFields(_ context.Context, _ string, docs []target.Document) ([]string, error) {
	if slices.ContainsFunc(docs, func(d target.Document) bool { return bytes.Contains(d.Body, []byte("2.5")) }) {
		return []string{"name"}, nil
	}
	return nil, nil
}

func (*TypeGuesser) JudgeCutFields(_ context.Context, _ string, fields []string) ([]string, []kafkasync.Finding, error) {
	return fields, nil, nil
}

func (g *TypeGuesser) MapAsDouble(_ context.Context, generation string, fields []string) error {
	g.Doubles.Store(generation, fields[0])
	return nil
}
