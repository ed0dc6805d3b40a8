package condition

import (
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

// pronoun begins the headline of the kinds that say what a store or a node does: "it is throttled".
// The API lists a condition under its store or node, so the headline need not name that.
const pronoun = "it "

// IsAboutItself reports whether the headline's subject is the store or the node that has the
// condition. Otherwise the headline names a cause, which others may share.
func (c *Condition) IsAboutItself() bool {
	return slices.Contains([]Kind{Rejected, Damage, Differs, Drift, Lag, Throttled}, c.Kind) ||
		slices.Contains([]kafkasync.FaultKind{
			faultkind.NodeSilent, faultkind.NodeRefused, faultkind.NodeNotJoined,
			faultkind.NodeRestarts, faultkind.NodeStuck, faultkind.NodeHasTwoTokens,
		}, c.Reason)
}

// AfterName returns the headline as it follows the name of the condition's store or node.
func (c *Condition) AfterName() string {
	if c.IsAboutItself() {
		return " " + strings.TrimPrefix(c.Headline(), pronoun)
	}
	return ": " + c.Headline()
}
