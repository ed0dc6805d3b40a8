package web

import (
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// block is a part of a fix on the status page: a line of prose, or code to paste.
type block struct {
	Text   string
	IsCode bool
}

// blocksOf lays out a fix. Code that no words separate is one block, so that one paste is enough.
func blocksOf(fix string, steps step.List) (all []block) {
	for _, s := range steps.For(fix).All() {
		last := len(all) - 1
		switch {
		case s.Kind == kafkasync.StepProse, s.Kind == kafkasync.StepInstead:
			// On the page, code ends with its block, and needs no punctuation after it.
			for line := range strings.Lines(strings.TrimLeft(s.Text, ";,.")) {
				if line = strings.TrimSpace(line); line != "" {
					all = append(all, block{Text: line})
				}
			}
		case last >= 0 && all[last].IsCode:
			all[last].Text += "\n" + s.Text
		default:
			all = append(all, block{Text: s.Text, IsCode: true})
		}
	}
	return all
}
