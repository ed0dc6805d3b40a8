package installation

import (
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// nameTakenFault is the fault of an installation whose name another one owns.
func nameTakenFault(name string, owner Owner) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.NameTaken,
		What:  fmt.Sprintf("the name %s belongs to another kafkasync on this Kafka cluster (%s)", name, owner),
		Risk:  "nothing is published, because the two would mix their databases in the same topics and targets",
	}).WithFix("if this is a second installation, such as staging, set another top-level name in its config file, " +
		`other topics, as with topic: "staging.{table}" in each rule, and other targets; then restart it` + "\n" +
		"if it replaces that installation, as after the loss of every data_dir: " + step.Command(api.Adopt{}.CommandLine()))
}

func ownerUnknownFault(name string, err error) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the topic %s, which says who owns the name %s, cannot be read or written", OwnerTopic(name), name),
		Err:   err,
	}
}

func unprotectedNote(name string) string {
	return fmt.Sprintf("a second installation named %s would go unnoticed, because Kafka refuses the topic %s; "+
		"to change that, create the topic, and allow kafkasync to read and write it", name, quote.Name(OwnerTopic(name)))
}

// topicsTakenFault is the fault of topics that wait for adoption. writers are their known writers.
func topicsTakenFault(topics []string, writers []scan.Writer) *kafkasync.Fault {
	const maxListed = 5

	subject := "the topic " + topics[0] + " has"
	if len(topics) > 1 {
		subject = "the topics " + human.ListUpTo(topics, maxListed) + " have"
	}

	origin := "that this installation has not written"
	if len(writers) > 0 {
		origin = "from " + human.ListUpTo(slicesx.SortedSet(slicesx.Map(writers, describeWriter)), maxListed)
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		Kind:  faultkind.TopicTaken,
		What:  subject + " records " + origin,
		Risk:  "nothing is published there, because the ids could mislead the readers of those records, or replace the records",
	}).WithFix(`to publish elsewhere, set another topic in the table's rule, such as topic: "{pipeline}.{table}", or set skip: true` + "\n" +
		"if the topic's readers keep its writers apart, set shared: true in the rule\n" +
		"if this installation replaces the other writer: " + step.Command(api.Adopt{}.CommandLine()))
}

func describeWriter(w scan.Writer) string {
	switch {
	case w.Pipeline == "":
		return "another program"
	case w.Installation == "":
		return "a kafkasync pipeline named " + w.Pipeline
	}
	return fmt.Sprintf("the pipeline %s of installation %s", w.Pipeline, w.Installation)
}
