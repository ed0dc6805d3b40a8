package setup

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
)

// offerToFollowCascades asks whether to follow cascades, if the check has found some that the
// binlog lacks. It reports whether it has changed the draft.
func (i *Init) offerToFollowCascades(ctx context.Context, d *configDraft, findings []Finding) (accepted bool, err error) {
	isUnlogged := func(f Finding) bool {
		return (f.ID == finding.Cascades || f.ID == finding.MariaDBCascades) && f.Severity == kafkasync.SeverityWarning
	}
	if i.Ask == nil || i.Cascades != "" || !slices.ContainsFunc(findings, isUnlogged) {
		return false, nil
	}

	const question = "Foreign keys change rows with CASCADE or SET NULL, and the server does not log that.\n" +
		"kafkasync can find these rows, at the cost of a short-lived read view and a lookup for each deleted parent.\n" +
		"Follow cascades (yes or no)"
	isOneOf := func(answer string, words ...string) bool { return slices.Contains(words, strings.ToLower(answer)) }

	answer, err := i.askUntilValid(ctx, question, "yes", func(answer string) error {
		if !isOneOf(answer, "yes", "y", "no", "n") {
			return errors.New("answer yes or no")
		}
		return nil
	})
	if err != nil {
		return false, err
	}

	i.Cascades = "off"
	if isOneOf(answer, "no", "n") {
		return false, nil
	}

	i.Cascades, d.Cascades = "follow", "follow"
	return true, nil
}
