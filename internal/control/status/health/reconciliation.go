package health

import (
	"cmp"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// describeLastPass describes the last pass. Its age is an upper bound on the staleness of any
// document.
func describeLastPass(r *api.Reconciliation) []ProgressLine {
	switch {
	case r == nil:
		return nil
	case r.Regular == "" && r.Pending == "":
		text := "was last compared with its query " + human.Seconds(r.AgeSeconds) + " ago"
		return []ProgressLine{{Text: text, Share: -1}}
	}

	text := "is reconciled with its query (" + cmp.Or(r.Regular, r.Pending) + "): "
	if r.AgeSeconds < 0 {
		text += "no reconciliation has finished yet"
	} else {
		text += "the last complete reconciliation started " + human.Seconds(r.AgeSeconds) + " ago, " +
			"and took " + human.Seconds(r.DurationSeconds)
	}
	return []ProgressLine{{Text: text, Share: -1}}
}
