package sim

import (
	"context"
	"errors"
	"maps"
	"regexp"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A name such as "kg=2.5" stands for a field inside JSON. These values do not fit its guessed type.
const (
	CutValue      = "=2.5"  // the index accepts it
	RejectedValue = "=soon" // the index rejects it
)

var misfit = regexp.MustCompile(`(\w+)(` + regexp.QuoteMeta(CutValue) + `|` + RejectedValue + `)`)

// TypeGuesser guesses each field too narrow, unless it was widened.
type TypeGuesser struct {
	widened sync.Map // by generation and field
}

// IsWidened reports whether a generation holds all values of a field.
func (g *TypeGuesser) IsWidened(generation, field string) bool {
	_, isWidened := g.widened.Load([2]string{generation, field})
	return isWidened
}

func (*TypeGuesser) CheckMapping(context.Context) ([]kafkasync.Finding, error) { return nil, nil }

// FindNarrowFields reports a fraction even in a widened field, which must start no second reindex.
func (*TypeGuesser) FindNarrowFields(_ context.Context, _ string, docs []target.Document, rejected map[string]error) (found []string, _ error) {
	for _, d := range docs {
		for _, match := range misfit.FindAllStringSubmatch(string(d.Body), -1) {
			if match[2] == CutValue || rejected[d.ID] != nil {
				found = append(found, match[1])
			}
		}
	}

	slices.Sort(found)
	return slices.Compact(found), nil
}

func (*TypeGuesser) JudgeNarrowFields(_ context.Context, _ string, fields []string) ([]string, []kafkasync.Finding, error) {
	return fields, nil, nil
}

func (g *TypeGuesser) Widen(_ context.Context, generation string, fields []string) error {
	for _, field := range fields {
		g.widened.Store([2]string{generation, field}, true)
	}
	return nil
}

// guessingWriter is a client whose index has the types of the TypeGuesser.
type guessingWriter struct{ *TargetClient }

func (w guessingWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	rejected := map[string]error{}
	for _, d := range docs {
		for _, match := range misfit.FindAllStringSubmatch(string(d.Body), -1) {
			if match[2] == RejectedValue && !w.Guesser.IsWidened(generation, match[1]) {
				rejected[d.ID] = target.ContentError{Err: errors.New("the value is no date")}
			}
		}
	}

	fitting := slices.DeleteFunc(slices.Clone(docs), func(d target.Document) bool { return rejected[d.ID] != nil })
	refused, err := w.TargetClient.Write(ctx, generation, fitting)
	maps.Copy(rejected, refused)
	return rejected, err
}
