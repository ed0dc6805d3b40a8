package route

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// PipelineTopics holds the result of Router.Topics for one pipeline.
type PipelineTopics struct {
	Pipeline string
	Topics   []Topic
}

// MixedTopics lists the topics in which consumers could confuse the messages of some pipelines.
type MixedTopics struct {
	Pipelines []string // at least two
	Topics    []string // sorted
}

// FindMixedTopics returns the topics that are shared by several pipelines without the user's word
// that this is safe. The topics are grouped by their pipelines, so that many shards give one entry.
func FindMixedTopics(all []PipelineTopics) (found []MixedTopics) {
	pipelines := map[string][]string{}
	uses := map[string][]Topic{}
	for _, p := range all {
		for _, t := range p.Topics {
			pipelines[t.Name] = append(pipelines[t.Name], p.Pipeline)
			uses[t.Name] = append(uses[t.Name], t)
		}
	}

	maps.DeleteFunc(uses, func(_ string, u []Topic) bool { return len(u) == 1 || isSharedSafely(u) })

	for _, topic := range slices.Sorted(maps.Keys(uses)) {
		at := slices.IndexFunc(found, func(m MixedTopics) bool { return slices.Equal(m.Pipelines, pipelines[topic]) })
		if at < 0 {
			at = len(found)
			found = append(found, MixedTopics{Pipelines: pipelines[topic]})
		}
		found[at].Topics = append(found[at].Topics, topic)
	}
	return found
}

// isSharedSafely reports whether the consumers of a topic can be trusted to keep its pipelines
// apart. uses holds the topic as each of those pipelines sees it.
func isSharedSafely(uses []Topic) bool {
	shared := true
	named := true
	var tables []string
	for _, t := range uses {
		shared = shared && t.Shared
		named = named && t.Named
		tables = append(tables, t.Tables...)
	}

	// On a named topic, consumers expect several tables, and tell them apart by the header "table".
	distinct := slicesx.SortedSet(tables)
	return shared || named && len(distinct) == len(tables)
}

// UsesByOthers returns the topic as each of the other pipelines that publish to it sees it.
func (t *Topic) UsesByOthers(others []PipelineTopics) (uses []Topic) {
	for _, p := range others {
		at, found := slices.BinarySearchFunc(p.Topics, t.Name, func(other Topic, name string) int { return strings.Compare(other.Name, name) })
		if found {
			uses = append(uses, p.Topics[at])
		}
	}
	return uses
}

// IsMixed reports whether the topic's consumers could confuse its messages with those of other
// pipelines, so that a truncate could remove their rows.
func (t *Topic) IsMixed(others []PipelineTopics) bool {
	uses := t.UsesByOthers(others)
	return len(uses) > 0 && !isSharedSafely(append(uses, *t))
}
