package engine

import (
	"regexp"
	"slices"
	"strings"
)

// Error types of the engine.
const (
	IndexNotFound = "index_not_found_exception"
	IndexExists   = "resource_already_exists_exception"

	indexClosed  = "index_closed_exception"
	clusterBlock = "cluster_block_exception"
)

// Cause is an error as the engine describes it.
type Cause struct {
	Type     string `json:"type"`
	Reason   string `json:"reason"`
	Index    string `json:"index"`
	CausedBy *Cause `json:"caused_by"`
}

// Text returns the reason, with those of its causes.
func (c *Cause) Text() string {
	if c.CausedBy == nil || strings.Contains(c.Reason, c.CausedBy.Reason) {
		return c.Reason
	}
	return c.Reason + ": " + c.CausedBy.Text()
}

// unparsableField matches the start of the most common reason for rejecting a document.
// Elasticsearch 8 puts a line and a column first.
var unparsableField = regexp.MustCompile(`^(?:\[\d+:\d+\] )?(failed to parse field \[([^]]*)\] of type \[(\w+)\])`)

// undecidedField matches the reason if one document has values of two types for a new field.
var undecidedField = regexp.MustCompile(`^mapper \[([^]]*)\] cannot be changed from type \[(\w+)\] to \[(\w+)\]$`)

// Misfit returns the path of the field whose type has rejected a value, or "". types holds that
// type. For a new field, it holds the two types that the engine has guessed, sorted.
func (c *Cause) Misfit() (path string, types []string) {
	for cause := c; cause != nil; cause = cause.CausedBy {
		if match := unparsableField.FindStringSubmatch(cause.Reason); match != nil {
			return match[2], match[3:]
		}
		if match := undecidedField.FindStringSubmatch(cause.Reason); match != nil {
			return match[1], slices.Sorted(slices.Values(match[2:]))
		}
	}
	return "", nil
}

// Summary is Text without the values of a document: the types of the error and of its causes, and
// the field that could not be parsed.
func (c *Cause) Summary() string {
	var types []string
	for cause := c; cause != nil; cause = cause.CausedBy {
		types = append(types, cause.Type)
	}

	summary := strings.Join(types, ", caused by ")
	if field := unparsableField.FindStringSubmatch(c.Reason); field != nil {
		return field[1] + " (" + summary + ")"
	}
	return summary
}

// HasType reports whether the error or one of its causes is of this type.
func (c *Cause) HasType(kind string) bool {
	return c != nil && (c.Type == kind || c.CausedBy.HasType(kind))
}

// ConcernsIndex reports whether any other document would get the same error. The engine lists such
// an error for each item of a bulk request, often with status 400, like a document's own.
func (c *Cause) ConcernsIndex() bool {
	switch c.Type {
	case indexClosed, clusterBlock, "security_exception":
		return true
	}
	return c.LacksWriteIndex() || c.fixForIndexSetup() != ""
}

// LacksWriteIndex reports whether a write has gone to an alias that has no index for writes.
func (c *Cause) LacksWriteIndex() bool {
	return strings.HasPrefix(c.Reason, "no write index is defined for alias")
}

// brokenPipeline matches the reasons for an ingest pipeline that cannot run. Like the other tests
// of a reason, it looks at the start, because the rest may quote a document.
var brokenPipeline = regexp.MustCompile(`^(\S+Exception: )*(pipeline with id \[.*\] (does not exist|could not be loaded)|` +
	`Pipeline processor configured for non-existent pipeline|Cycle detected for pipeline)`)

// fixForIndexSetup returns the fix if the settings of an index let no document in; otherwise "".
func (c *Cause) fixForIndexSetup() string {
	switch {
	case brokenPipeline.MatchString(c.Reason):
		return "create the ingest pipeline or repair it, or remove it from the index's default_pipeline or final_pipeline"
	case strings.HasPrefix(c.Reason, "Model not ready"):
		return "deploy the model that the index's ingest pipeline uses"
	case c.Type == "routing_missing_exception":
		return "remove _routing from the mappings in the settings file or index template: documents are routed by their ids"
	case c.Type == "validation_exception" && strings.Contains(c.Reason, "index.append_only.enabled"):
		return "remove index.append_only.enabled from the settings file or index template: documents are replaced and deleted"
	case c.CausedBy != nil && c.Type == "exception": // wraps the error of an ingest pipeline
		return c.CausedBy.fixForIndexSetup()
	}
	return ""
}

// IsShardUnavailable reports whether a document's shard has no copy that can serve the request.
func (c *Cause) IsShardUnavailable() bool {
	return c.HasType("unavailable_shards_exception") || c.HasType("no_shard_available_action_exception")
}
