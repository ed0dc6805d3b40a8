package state

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// This file reads the texts in which formats 1 to 12 stored several values. Like migrate.go, it must
// be pure, and must never change.

// The ID of a dropped table was "dropped@TIME?state=STATE&key=COLUMN shadow/ID". The query was
// there only while the table awaited its truncate, and "shadow/" only for a shadow table.
const (
	oldDroppedPrefix = "dropped@"
	oldShadowPrefix  = "shadow/"
)

// withDropOfOldID moves what an old ID says about a drop into the fields.
func withDropOfOldID(c source.Coverage) source.Coverage {
	rest, isDropped := strings.CutPrefix(c.ID, oldDroppedPrefix)
	mark, id, _ := strings.Cut(rest, " ")
	digits, query, _ := strings.Cut(mark, "?")

	seconds, err := strconv.ParseInt(digits, 10, 64)
	if !isDropped || err != nil || seconds == 0 {
		return c
	}

	values, _ := url.ParseQuery(query) // it was written as in oldIDOf
	c.DropTime = seconds
	c.DropState = source.DropState(values.Get("state"))
	c.DropKey = source.NewColumnList(values["key"])

	var isShadow bool
	if c.ID, isShadow = strings.CutPrefix(id, oldShadowPrefix); isShadow {
		c.DropState = source.DropShadow
	}
	return c
}

// oldIDOf is the inverse of withDropOfOldID.
func oldIDOf(c source.Coverage) string {
	switch {
	case !c.IsDropped():
		return c.ID
	case c.DropState == source.DropSettled:
		return fmt.Sprintf("%s%d %s", oldDroppedPrefix, c.DropTime, c.ID)
	case c.DropState == source.DropShadow:
		return fmt.Sprintf("%s%d %s%s", oldDroppedPrefix, c.DropTime, oldShadowPrefix, c.ID)
	}

	query := url.Values{"state": {string(c.DropState)}, "key": c.DropKey.Names()}.Encode()
	return fmt.Sprintf("%s%d?%s %s", oldDroppedPrefix, c.DropTime, strings.ReplaceAll(query, ".", "%2E"), c.ID)
}

// oldCapturedTablesPatch is the capturedTablesPatch of format 12. Its delta fits only the very bytes
// that this format had for the list. Those can be rebuilt, because no newer command precedes it.
type oldCapturedTablesPatch struct{ capturedTablesPatch }

func (oldCapturedTablesPatch) commandKind() kind { return kindOldCapturedTablesPatch }

func (c oldCapturedTablesPatch) applyTo(r *PipelineState) error {
	base := codec.PutList(nil, r.Covered, func(b []byte, entry source.Coverage) []byte {
		b = codec.PutString(b, entry.Table)
		b = codec.PutString(b, oldIDOf(entry))
		b = codec.PutString(b, string(entry.Since))
		return codec.PutString(b, string(entry.Until))
	})
	return c.applyToEncoded(r, string(base), false)
}

// readOldSourceState reads the field that had both values around a space, or only the first.
func (r *commandReader) readOldSourceState() (sourceState, minutesAgo source.Position) {
	first, second, _ := strings.Cut(r.Text(), " ")
	return source.Position(first), source.Position(second)
}

// OldTopicsBucket held the contents of TopicOffsetsBucket, RoutesBucket and QueryOnlyTablesBucket as
// one list of texts. Old patches need its bytes, so only the leader's migration can split it.
func OldTopicsBucket() Bucket[[]string] { return newTextsBucket[string]("topics") }

// oldTopicsUpdate is the UpdateTopicOffsets of format 12. The first word of an entry is its topic.
type oldTopicsUpdate struct {
	pipeline string
	epoch    uint64
	entries  []string
}

func (oldTopicsUpdate) commandKind() kind { return kindOldTopicsUpdate }

func (c oldTopicsUpdate) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.pipeline)
	b = codec.PutUint(b, c.epoch)
	return codec.PutList(b, c.entries, codec.PutString)
}

func (s *State) applyOldTopicsUpdate(c oldTopicsUpdate) (PipelineState, error) {
	if r, err := s.pipelineIfEpochIsCurrent(c.pipeline, c.epoch); err != nil {
		return r, err
	}

	bucket := OldTopicsBucket()
	merged := mergeByName(bucket.Get(s, c.pipeline), c.entries, func(entry string) string {
		topic, _, _ := strings.Cut(entry, " ")
		return topic
	})
	return s.applyPut(bucket.Put(c.pipeline, merged))
}
