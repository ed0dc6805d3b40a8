package health

import (
	"fmt"
	"hash/crc32"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// AddSince sets the Since of each problem from the status. A problem that stands for several
// began with the first of them.
func AddSince(problems []Problem, s *api.Status) {
	for i := range problems {
		p := &problems[i]

		for _, known := range s.Problems {
			if slices.Contains(p.IDs, known.ID) && (p.Since.IsZero() || known.Since.Before(p.Since)) {
				p.Since = known.Since
			}
		}
	}
}

// SubjectOf returns the pipeline or the store that a problem's ID names, if any.
func SubjectOf(id string) (pipeline, store string) {
	kind, rest, _ := strings.Cut(id, "/")
	name, _, _ := strings.Cut(rest, "/")

	switch kind {
	case "pipeline":
		return name, ""
	case "store":
		return "", name
	}
	return "", ""
}

// HiddenBy returns the IDs of the problems during which the status cannot show this one. A store
// that is blocked or paused reports neither its lag nor its warnings.
func HiddenBy(id string) []string {
	subject, aspect := path.Split(id)
	if aspect == aspectError || aspect == aspectPaused {
		return nil
	}
	return []string{subject + aspectError, subject + aspectPaused}
}

// as returns the problem with one more ID. The IDs are stored, so their parts must not be renamed.
func (p Problem) as(kind, name, aspect string) Problem {
	p.IDs = append(slices.Clip(p.IDs), kind+"/"+name+"/"+aspect)
	return p
}

const aspectError, aspectPaused = "error", "paused"

// aspectOfState tells a pause from an error, so that an outage after a pause has its own start.
func aspectOfState(shown string) string {
	if shown == "paused" {
		return aspectPaused
	}
	return aspectError
}

// identifyByText gives an ID to each problem that has none, such as a warning, of which one
// subject can have several.
func identifyByText(problems []Problem, kind, name string) []Problem {
	for i, p := range problems {
		if len(p.IDs) == 0 {
			problems[i] = p.as(kind, name, fingerprint(p.What))
		}
	}
	return problems
}

// quantity matches a number with the word after it, which is its unit or a noun with a plural.
var quantity = regexp.MustCompile(`\b\d\S*( \pL+)?`)

// fingerprint identifies a text, whatever its counts and durations are. It quotes nothing.
func fingerprint(text string) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(quantity.ReplaceAllString(text, ""))))
}
