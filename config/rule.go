package config

import (
	"fmt"
	"time"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/datapath/credential"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// maxDelays limits the number of distinct delays in a config file, because each delay
// needs a consumer group of its own.
const maxDelays = 8

// parsedRule is a rule of a pipeline, with the data for checking it against the other rules.
type parsedRule struct {
	pipeline scalarValue
	rule     route.Rule
	match    scalarValue
	topic    scalarValue // zero if the rule has none
	path     string
	at       *token.Token // of the rule
	badMatch bool         // match is missing or has a problem
	touches  []field      // the YAML source of each entry in rule.Touches
}

// allPipelineRules holds the rules of all pipelines.
type allPipelineRules struct {
	all    []parsedRule
	delays map[string]bool // the distinct delays
}

// readTableRules reads the table rules of a pipeline. Wildcards never match the schemas in
// systemSchemas; a rule must name such a schema exactly.
func (r *reader) readTableRules(
	f field, remedy string, pipelineName scalarValue, systemSchemas []string, routes *allPipelineRules,
) []route.Rule {
	entries, ok := r.readList(f, remedy)
	if !ok {
		return nil
	}

	var rules []route.Rule
	var index route.PatternIndex
	first := len(routes.all)
	for _, entry := range entries {
		one := r.readRule(entry, pipelineName, routes)
		one.rule.Spares = systemSchemas
		r.checkRuleNotShadowed(routes.all[first:], &index, one)
		index.Add(one.rule.Match)
		routes.all = append(routes.all, one)
		rules = append(rules, one.rule)
	}

	r.validateTouchRules(rules, routes.all[first:])
	return rules
}

func (r *reader) readRule(f field, pipeline scalarValue, routes *allPipelineRules) parsedRule {
	o := r.readMapping(f)
	one := parsedRule{pipeline: pipeline, path: f.path, at: o.at}
	one.rule.Topic = "{table}"
	one.badMatch = !r.readTablePattern(o, &one)

	if skip, _ := o.readBool("skip"); skip {
		one.rule.Skip = true
		o.rejectKeys(o.spec.keysNarrowerThan(allRules), "with skip: true", "remove either this setting or skip: true")
		return one
	}

	r.readTouchRules(o, &one)
	if f, ok := o.get("key"); ok {
		one.rule.Key = r.readColumnNames(f, "list columns that are NOT NULL and unique together, such as [id], or omit key to use the primary key")
	}
	if f, ok := o.get("ignore"); ok {
		one.rule.Ignore = r.readColumnNames(f, "list columns, such as [updated_at]; an update of only these columns publishes no message")
	}
	one.rule.Notices = o.readNoticePolicy()
	if r.readPublishDisabled(o, &one) {
		return one
	}

	if t, ok := o.readString("topic"); ok {
		one.topic = t
		one.rule.Topic = t.value
	}
	r.checkTopicName(&one)

	if f, ok := o.get("payload"); ok {
		one.rule.Payload = r.readPayloadColumns(f)
	}
	r.readKeyAndValueFormats(o, &one)

	if o.readEnum("truncate") == "skip" {
		one.rule.Truncate = route.SkipTruncate
	}
	one.rule.Refresh, _ = o.readDuration("refresh", minRefresh, maxRefresh,
		"write a duration from 1m to 366d, such as 7d, or 0 (the default) to disable recurring backfills")
	r.readDelayAndTombstoneSettings(o, &one, routes)
	r.readShared(o, &one)
	r.readTrackedColumns(o, &one)
	return one
}

func (m *yamlMapping) readNoticePolicy() source.NoticePolicy {
	switch m.readEnum("notices") {
	case "show":
		return source.ShowNotices
	case "resend":
		return source.ResendOnNotice
	case "off":
		return source.OmitNotices
	default:
		return source.RepairRoutinely
	}
}

// rejectKeys reports each of the keys that the mapping has. when says under which condition they
// have no effect.
func (m *yamlMapping) rejectKeys(keys []string, when, fix string) {
	for _, key := range keys {
		if f, ok := m.get(key); ok {
			m.r.reportProblem(f.key, f.path+" has no effect "+when, fix)
		}
	}
}

func (r *reader) readShared(o *yamlMapping, one *parsedRule) {
	one.rule.Shared, _ = o.readBool("shared")
	if one.rule.Shared && one.rule.Tombstones {
		r.reportProblem(o.fields["shared"].key, o.path+" cannot have both shared and tombstones",
			`remove shared, and set topic: "{pipeline}.{table}", because a tombstone would also remove another pipeline's row with the same key`)
	}
}

func (r *reader) readTrackedColumns(o *yamlMapping, one *parsedRule) {
	f, ok := o.get("track")
	if !ok {
		return
	}
	one.rule.Track = r.readColumnNames(f, "list the columns whose old and new values consumers need, such as [state]")

	if one.rule.Tombstones {
		r.reportProblem(f.key, o.path+" cannot have both track and tombstones",
			"remove one of them, because a compacted topic keeps only the last change of each row")
	}

	for _, name := range one.rule.Track {
		if credential.IsSecret(name) && !credential.IsFlag(name) {
			r.reportAtValue(f, fmt.Sprintf("%s contains %q, which looks like a credential", f.path, name),
				"remove the column, because whoever reads the topic would get its values; track a column that changes with it, such as a timestamp")
		}
	}
}

func (r *reader) readTablePattern(o *yamlMapping, one *parsedRule) bool {
	if f, ok := o.get("match"); ok && f.node != nil && f.node.Type() == ast.SequenceType {
		r.reportAtValue(f, f.path+" must be a single pattern, but is a list", "write a separate rule for each pattern, such as - match: public.*")
		return false
	}

	t, ok := o.readString("match")
	if !ok {
		return false
	}

	one.match = t
	one.rule.Match = t.value
	if why := route.ValidateTablePattern(t.value); why != nil {
		r.reportProblem(t.at, fmt.Sprintf("%s cannot be %s: %v", joinKeyPath(o.path, "match"), t.quoted, why),
			`write schema.table; * stands for any text, ? for one character; a name with a dot in it needs quotes, as in public."v1.orders"`)
		return false
	}
	return true
}

// readDelayAndTombstoneSettings reads a rule's `delay` and `tombstones` settings. With `delay`,
// each message is sent a second time after that long. A rule cannot have both: in a compacted
// topic, a message that is resent after the row's tombstone would bring the deleted row back.
func (r *reader) readDelayAndTombstoneSettings(o *yamlMapping, one *parsedRule, routes *allPipelineRules) {
	delay := defaultDelay // 0 if the setting is invalid
	at := o.at
	if f, ok := o.get("delay"); ok {
		at = f.tokenToReportErrorAt()
		delay, _ = o.readDuration("delay", minDelay, maxDelay,
			"write a duration from 1s to 7d in whole milliseconds, such as 30s, 5m or 1h30m; 0 disables delay messages")
	}
	one.rule.Delay = delay

	if delay != 0 && !routes.delays[delay.String()] {
		routes.delays[delay.String()] = true
		if len(routes.delays) == maxDelays+1 {
			r.reportProblem(at,
				fmt.Sprintf("the config file has too many distinct delays (this is the %dth): each delay needs its own consumer group", maxDelays+1),
				fmt.Sprintf("use at most %d distinct delays", maxDelays))
		}
	}

	one.rule.Tombstones, _ = o.readBool("tombstones")
	if one.rule.Tombstones && delay != 0 {
		r.reportProblem(o.fields["tombstones"].key, fmt.Sprintf("%s.tombstones needs delay: 0, but the delay is %s", o.path, delay),
			"add delay: 0, because a delay message after a tombstone would restore the deleted key in a compacted topic")
	}
}

// The bounds of the `delay` and `refresh` settings. A value outside them is probably a mistake.
const (
	minDelay     = time.Second
	maxDelay     = 7 * 24 * time.Hour
	defaultDelay = route.DefaultDelay

	minRefresh = time.Minute
	maxRefresh = 366 * 24 * time.Hour
)

// readPayloadColumns reads a list of columns. An entry is a column name, or {new_name: column} to
// rename a column.
func (r *reader) readPayloadColumns(f field) []route.Column {
	const fix = "list columns, such as [id], or [id, {new_name: column}] to rename a column; or omit payload to use the primary key"
	entries, _ := r.readList(f, fix)
	var columns []route.Column
	seen := map[string]bool{}

	add := func(at field, name, column scalarValue) {
		if seen[name.value] {
			r.reportAtValue(at, fmt.Sprintf("%s contains the name %s twice", f.path, name.quoted),
				"remove the duplicate, or give the column another name in the payload, as {new_name: column}")
		}
		seen[name.value] = true
		columns = append(columns, route.Column{Name: name.value, Source: column.value})
	}

	for _, entry := range entries {
		node, _ := r.resolveAliases(entry.node)
		if _, ok := node.(ast.MapNode); !ok {
			if t, ok := r.readScalar(entry, false); ok {
				add(entry, t, t)
			}
			continue
		}

		pairs, _ := r.readMappingEntries(entry)
		if len(pairs) == 0 {
			r.reportAtValue(entry, entry.path+" names no column", fix)
		}
		for _, pair := range pairs {
			if t, ok := r.readScalar(pair, false); ok {
				name := pair.key.Value
				add(field{path: entry.path, key: pair.key}, scalarValue{value: name, quoted: fmt.Sprintf("%q", name)}, t)
			}
		}
	}
	return columns
}

// readColumnNames reads a list of names, and reports duplicates.
func (r *reader) readColumnNames(f field, fix string) []string {
	entries, _ := r.readList(f, fix)
	var key []string
	seen := map[string]bool{}
	for _, entry := range entries {
		t, ok := r.readScalar(entry, false)
		if !ok {
			continue
		}

		if seen[t.value] {
			r.reportProblem(t.at, fmt.Sprintf("%s contains %s twice", f.path, t.quoted), "remove the duplicate")
		}
		seen[t.value] = true
		key = append(key, t.value)
	}
	return key
}
