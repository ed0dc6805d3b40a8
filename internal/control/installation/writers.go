package installation

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// FindOtherWriters implements pipeline.Owner. Other programs do not count, because their records
// give consumers no rows.
func (t *Topics) FindOtherWriters(ctx context.Context, tables []string) (map[string]pipeline.OtherWriters, error) {
	topicOf := map[string]string{}
	var topics []string
	for _, table := range tables {
		if topic, ok := t.cfg.Router.TopicOf(table); ok && topic.Truncates && !topic.Shared {
			topicOf[table] = topic.Name
			topics = append(topics, topic.Name)
		}
	}

	writers, err := scan.FindWriters(ctx, t.cfg.Reader, slicesx.SortedSet(topics))
	if err != nil {
		return nil, fmt.Errorf("looking for other writers before a truncate: %w", err)
	}

	found := map[string]pipeline.OtherWriters{}
	for table, topic := range topicOf {
		pipelines := slices.DeleteFunc(t.otherWriters(writers[topic]), func(w scan.Writer) bool { return w.Pipeline == "" })

		switch {
		case len(pipelines) > 0:
			found[table] = pipeline.SomeOtherWriter
			t.cfg.Logger.WarnContext(ctx, "a table gets no truncate, because its topic has messages of another database",
				"table", table, "topic", topic, "writer", describeWriter(pipelines[0]))
		case writers[topic].Unreadable != nil:
			found[table] = pipeline.UnknownWriters
		}
	}
	return found, nil
}
