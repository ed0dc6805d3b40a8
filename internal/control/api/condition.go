package api

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// Part is a kind of thing that can have conditions.
type Part string

// The parts. Each begins the IDs of its problems.
const (
	PartCluster  Part = "cluster"
	PartNode     Part = "node"
	PartPipeline Part = "pipeline"
	PartDelay    Part = "delay"
	PartConsumer Part = "consumer"
)

// Condition is a condition of some nodes, pipelines, delays or consumers. Its What is that of the
// fault behind it, or "" if the title says everything.
type Condition struct {
	Part  Part     `json:"part"`
	Names []string `json:"names"` // several if they have the same error
	// Title names the part, and says what is wrong with it. Like the other fields that Condition
	// adds, it may hold only names, counts and times, because it needs no token.
	Title string `json:"title"`

	condition.Condition

	// Example introduces the text, if that is of only one of several tables.
	Example string `json:"example,omitempty"`
	// Affects is how the problem of another part with the same cause mentions this condition; ""
	// if the condition must be shown by itself.
	Affects string   `json:"affects,omitempty"`
	Tables  []string `json:"tables,omitempty"` // if there are several
	Stores  []string `json:"stores,omitempty"` // those that miss changes because of it
}

// ProblemIDs returns the IDs under which Status.Problems lists the condition. They are stored.
func (c *Condition) ProblemIDs() []string {
	aspect := string(c.Kind)
	if c.Kind == condition.Fails {
		aspect = "error"
	}
	aspect = human.Join(":", aspect, c.Subject)

	return slicesx.Map(c.Names, func(name string) string { return ProblemID(c.Part, name, aspect) })
}

// ProblemID returns the ID of one problem of a part.
func ProblemID(part Part, name, aspect string) string {
	return string(part) + "/" + name + "/" + aspect
}

// WithTexts returns a copy of the status, in which each condition has the text that textOf returns.
func (s Status) WithTexts(textOf func(*condition.Condition) condition.Text) *Status {
	s.Conditions = slices.Clone(s.Conditions)
	for i := range s.Conditions {
		s.Conditions[i].Text = textOf(&s.Conditions[i].Condition)
	}

	s.Stores = slices.Clone(s.Stores)
	for i := range s.Stores {
		all := slices.Clone(s.Stores[i].Conditions)
		for j := range all {
			all[j].Text = textOf(&all[j])
		}
		s.Stores[i].Conditions = all
	}
	return &s
}
