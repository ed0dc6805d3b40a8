package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// quotedTopic returns the topic name for an error message. ${NAME} references stay unexpanded,
// because their values may be secrets.
func (r parsedRule) quotedTopic() string {
	if r.topic.at != nil {
		return r.topic.quoted
	}
	if topic, known := r.exampleTopic(); known && r.match.plain && r.pipeline.plain {
		return fmt.Sprintf("%q", topic)
	}
	return `"{table}"`
}

// exampleTopic returns a topic name that the rule may produce, and whether the config file alone
// determines that name.
func (r parsedRule) exampleTopic() (topic string, known bool) {
	if r.badMatch {
		r.rule.Match = "*.*"
	}
	topic, known = r.rule.ExampleTopic(r.pipeline.value)
	return topic, known && !r.badMatch
}

// checkTopicName reports a topic that cannot exist in Kafka.
func (r *reader) checkTopicName(one *parsedRule) {
	const fix = "use at most 249 characters from a-z, A-Z, 0-9, ., _ and -, and the placeholders {pipeline}, {schema} and {table}"
	topic, _ := one.exampleTopic()
	switch {
	case route.IsValidTopicName(topic):
	case one.topic.at == nil && strings.Contains(one.rule.Match, "%"):
		r.reportConflict(one.match.at, one.path+": the name of this table contains a %, which is not allowed in a topic name",
			"if % is meant as a wildcard, use * instead; otherwise name the topic, such as topic: products")
	case one.topic.at == nil && !one.badMatch:
		r.reportConflict(one.match.at, one.path+": the name of this table is not a valid topic name", "name the topic, such as topic: products")
	case one.topic.at != nil:
		r.reportConflict(one.topic.at, one.topic.quoted+" is not a valid Kafka topic name", fix)
	}
}

// checkSharedTopics reports topics that two tables share by accident. Sharing requires that both
// rules name the topic explicitly, and that neither sends tombstones: a tombstone for row 42 of one
// table would remove row 42 of the other.
func (r *reader) checkSharedTopics(routes *allPipelineRules) {
	first := map[string]parsedRule{}
	for _, one := range routes.all {
		topic, known := one.exampleTopic()
		if one.rule.Skip || one.rule.Unpublished || !known {
			continue
		}

		at := cmp.Or(one.topic.at, one.match.at)
		_, _, literal := route.ParseTablePattern(one.rule.Match)
		if one.rule.Tombstones && !literal {
			r.reportConflict(at, fmt.Sprintf("%s sends tombstones to %s, but several tables may share that topic", one.path, one.quotedTopic()),
				"use topic: \"{table}\", or write a separate rule for each table, each with its own topic")
		}

		before, taken := first[topic]
		if !taken {
			first[topic] = one
			continue
		}
		if before.pipeline.value == one.pipeline.value && before.rule.Match == one.rule.Match {
			continue // checkRuleNotShadowed has already reported that this rule is never reached
		}
		if why, _, fix := route.TopicSharingProblem(before.rule, one.rule); why != "" {
			r.reportConflict(at, fmt.Sprintf("the topic %s is also used by %s, and %s", one.quotedTopic(), before.path, why), fix)
		}
	}
}

// rejectDelayOnCompactedTopic reports a table rule with a delay if kafka.topics.config
// makes new topics compacted. A message that is resent after its row's tombstone would restore
// the deleted key.
//
// Truncate messages are incompatible with compaction too. Only 'kafkasync check' reports that,
// because the first release accepted the combination and most tables are never truncated.
func (r *reader) rejectDelayOnCompactedTopic(topics *kafka.Topics, routes *allPipelineRules) {
	if !strings.Contains(topics.Config["cleanup.policy"], "compact") {
		return
	}

	i := slices.IndexFunc(routes.all, func(one parsedRule) bool { return one.rule.Delay != 0 })
	if i >= 0 {
		one := routes.all[i]
		r.reportConflict(one.at, fmt.Sprintf("%s has a delay of %s, but kafka.topics.config makes new topics compacted", one.path, one.rule.Delay),
			"add delay: 0 to every table rule, or remove cleanup.policy from kafka.topics.config: "+
				"a delay message after a tombstone would restore the deleted key")
	}
}

// checkRuleNotShadowed reports a rule that is never reached, because an earlier rule matches all of
// its tables. index holds the patterns of the earlier rules.
func (r *reader) checkRuleNotShadowed(earlier []parsedRule, index *route.PatternIndex, one parsedRule) {
	if one.badMatch {
		return
	}

	schema, _, _ := route.ParseTablePattern(one.rule.Match)
	at := index.FirstIncluding(one.rule.Match, func(at int) bool {
		before := &earlier[at]
		wide, _, _ := route.ParseTablePattern(before.rule.Match)
		isSpared := wide != schema && slices.Contains(one.rule.Spares, schema)
		return !isSpared && !before.badMatch && route.PatternIncludes(before.rule.Match, one.rule.Match)
	})

	if at >= 0 {
		r.reportProblem(one.match.at, fmt.Sprintf("the rule %s never applies: %s matches the same tables first", one.path, earlier[at].path),
			"move the more specific rule up, or remove one of the rules")
	}
}
