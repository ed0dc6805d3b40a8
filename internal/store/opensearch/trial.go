package opensearch

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// trialOf returns how the names of the temporary indexes that serve a generation begin.
func trialOf(generation string) string { return generation + "-trial-" }

// commandTrial is how the names of a command's temporary indexes begin.
const commandTrial = "trial-"

// inTrialIndex calls try with a temporary generation. Its name is random, so that two processes
// never judge each other's index.
func (ix *Index) inTrialIndex(ctx context.Context, prefix string, try func(generation string) error) (err error) {
	generation := prefix + strings.ToLower(rand.Text()[:8])
	defer func() { err = errors.Join(err, ix.deleteIndex(context.WithoutCancel(ctx), generation)) }()

	if err := ix.Create(ctx, generation, target.Owner{}); err != nil {
		return err
	}
	return try(generation)
}

// deleteTrialsOf deletes the temporary indexes that a killed process has left for a generation.
func (ix *Index) deleteTrialsOf(ctx context.Context, generation string) error {
	prefix := trialOf(generation)
	found, err := ix.describeIndexes(ctx, ix.indexName(prefix)+"*")
	if err != nil {
		return err
	}

	for _, index := range found {
		suffix, isTrial := strings.CutPrefix(index.name, ix.indexName(prefix))
		if !isTrial { // the pattern also matches aliases
			continue
		}
		if err := ix.deleteIndex(ctx, prefix+suffix); err != nil {
			return err
		}
	}
	return nil
}
