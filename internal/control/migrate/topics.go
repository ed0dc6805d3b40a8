package migrate

import (
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
)

// planTopics splits the bucket that had three kinds of record before format 13. It deletes the old
// list only in the next step, so that a crash in between loses nothing.
func planTopics(s *state.State) (commands []state.Command) {
	offsets, routes, queryOnly := state.TopicOffsetsBucket(), state.RoutesBucket(), state.QueryOnlyTablesBucket()

	for pipeline, entries := range state.OldTopicsBucket().All(s) {
		old := parseOldTopics(entries)
		stored := []state.Put{
			offsets.Put(pipeline, offsets.Get(s, pipeline)),
			routes.Put(pipeline, routes.Get(s, pipeline)),
			queryOnly.Put(pipeline, queryOnly.Get(s, pipeline)),
		}
		puts := []state.Put{
			offsets.Put(pipeline, old.offsets),
			routes.Put(pipeline, old.routes),
			queryOnly.Put(pipeline, old.queryOnly),
		}

		puts = slices.DeleteFunc(puts, func(put state.Put) bool { return slices.Contains(stored, put) })
		if len(puts) == 0 {
			puts = append(puts, state.OldTopicsBucket().Put(pipeline, nil))
		}

		for _, put := range puts {
			commands = append(commands, put)
		}
	}
	return commands
}

// oldTopics is what a pipeline had in state.OldTopicsBucket.
type oldTopics struct {
	offsets   []sink.Topic      // as "products TOPIC_ID 120,98"
	routes    map[string]string // as ">products public.products"
	queryOnly []string          // as "+ public.brands"
}

// parseOldTopics ignores the entries that it cannot read, as the releases did.
func parseOldTopics(entries []string) oldTopics {
	old := oldTopics{routes: map[string]string{}}

	for _, entry := range entries {
		if table, is := strings.CutPrefix(entry, "+ "); is {
			old.queryOnly = append(old.queryOnly, table)
		} else if route, is := strings.CutPrefix(entry, ">"); is {
			topic, table, _ := strings.Cut(route, " ")
			old.routes[table] = topic
		} else if topic, ok := parseOldOffsets(entry); ok {
			old.offsets = append(old.offsets, topic)
		}
	}
	return old
}

func parseOldOffsets(entry string) (t sink.Topic, ok bool) {
	fields := strings.Split(entry, " ")
	if len(fields) != 3 {
		return t, false
	}

	t.Name = fields[0]
	t.ID = fields[1]
	for end := range strings.SplitSeq(fields[2], ",") {
		n, err := strconv.ParseInt(end, 10, 64)
		if err != nil {
			return t, false
		}
		t.Ends = append(t.Ends, n)
	}
	return t, true
}
