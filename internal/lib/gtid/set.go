package gtid

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// Set is a set of MySQL GTIDs, such as gtid_executed or gtid_purged. The zero Set is empty. Copies
// share their content; use Clone for an independent copy.
type Set struct {
	byTSID map[uuidAndTag]intervals // no entry is empty
}

// uuidAndTag identifies a sequence of transaction numbers: MySQL counts separately for each server
// and tag.
type uuidAndTag struct {
	source UUID
	tag    string
}

func (t uuidAndTag) compare(other uuidAndTag) int {
	return cmp.Or(bytes.Compare(t.source[:], other.source[:]), strings.Compare(t.tag, other.tag))
}

// ParseSet parses a set as the server prints it or as a person would write it: in any order and
// case, with spaces and line breaks; "" is the empty set. A tag without a number and a reversed
// interval are errors, although the server ignores them.
func ParseSet(text string) (Set, error) {
	var s Set
	if strings.TrimSpace(text) == "" {
		return s, nil
	}

	for part := range strings.SplitSeq(text, ",") {
		fields := strings.Split(part, ":")
		source, err := ParseUUID(strings.TrimSpace(fields[0]))
		if err != nil {
			return Set{}, fmt.Errorf("invalid GTID set: %w (a GTID set looks like uuid:1-5)", err)
		}
		if err := s.addIntervalsAndTags(source, fields[1:]); err != nil {
			return Set{}, fmt.Errorf("invalid GTID set for server %s: %w", source, err)
		}
	}
	return s, nil
}

// addIntervalsAndTags adds the fields that follow a UUID: intervals, and tags. A tag applies to the
// intervals up to the next tag.
func (s *Set) addIntervalsAndTags(source UUID, fields []string) error {
	needsNumber := true // a transaction number has to follow
	tag := ""
	for _, field := range fields {
		field = strings.ToLower(strings.TrimSpace(field))
		if isTag(field) {
			if tag != "" && needsNumber {
				return fmt.Errorf("tag %q has no transaction number", tag)
			}
			tag = field
			needsNumber = true
			continue
		}

		i, err := parseInterval(field)
		if err != nil {
			return err
		}
		s.add(uuidAndTag{source, tag}, i)
		needsNumber = false
	}

	if needsNumber {
		return errors.New("a transaction number is missing at the end")
	}
	return nil
}

func parseInterval(text string) (interval, error) {
	from, to, isRange := strings.Cut(text, "-")
	first, err := parseTransactionNumber(strings.TrimSpace(from))
	if err != nil || !isRange {
		return interval{first, first}, err
	}

	last, err := parseTransactionNumber(strings.TrimSpace(to))
	if err == nil && last < first {
		err = fmt.Errorf("the range %q ends before it begins", text)
	}
	return interval{first, last}, err
}

// String returns the set as the server prints it, but without line breaks.
func (s Set) String() string {
	var text strings.Builder
	var before uuidAndTag
	for n, t := range s.sortedUUIDsAndTags() {
		if n == 0 || t.source != before.source {
			if n > 0 {
				text.WriteByte(',')
			}
			text.WriteString(t.source.String())
		}

		if t.tag != "" {
			text.WriteString(":" + t.tag)
		}
		for _, i := range s.byTSID[t] {
			text.WriteString(":" + i.String())
		}
		before = t
	}
	return text.String()
}

func (s Set) sortedUUIDsAndTags() []uuidAndTag {
	return slices.SortedFunc(maps.Keys(s.byTSID), uuidAndTag.compare)
}

// Empty reports whether the set has no transactions.
func (s Set) Empty() bool { return len(s.byTSID) == 0 }

// Clone returns an independent copy of s.
func (s Set) Clone() Set {
	byTSID := make(map[uuidAndTag]intervals, len(s.byTSID))
	for t, i := range s.byTSID {
		byTSID[t] = slices.Clone(i)
	}
	return Set{byTSID}
}

// Add adds one transaction. Its number is not checked, since it comes from a server.
func (s *Set) Add(id ID) { s.add(uuidAndTag{id.Source, id.Tag}, interval{id.Number, id.Number}) }

func (s *Set) add(t uuidAndTag, i interval) {
	if s.byTSID == nil {
		s.byTSID = map[uuidAndTag]intervals{}
	}
	s.byTSID[t] = s.byTSID[t].add(i)
}

// HasTransactionFrom reports whether the set has any transaction that originated on source.
func (s Set) HasTransactionFrom(source UUID) bool {
	for t := range s.byTSID {
		if t.source == source {
			return true
		}
	}
	return false
}

// Contains reports whether all of other is in the set.
func (s Set) Contains(other Set) bool { return other.Minus(s).Empty() }

// Overlaps reports whether the two sets have a transaction in common.
func (s Set) Overlaps(other Set) bool { return !s.Intersect(other).Empty() }

// Union returns the transactions that are in s, in other, or in both.
func (s Set) Union(other Set) Set {
	all := s.Clone()
	for t, from := range other.byTSID {
		for _, i := range from {
			all.add(t, i)
		}
	}
	return all
}

// Minus returns the transactions of s that are not in other.
func (s Set) Minus(other Set) Set {
	remaining := Set{map[uuidAndTag]intervals{}}
	for t, i := range s.byTSID {
		i = i.minus(other.byTSID[t])
		if len(i) > 0 {
			remaining.byTSID[t] = i
		}
	}
	return remaining
}

// Intersect returns the transactions that are in both sets.
func (s Set) Intersect(other Set) Set { return s.Minus(s.Minus(other)) }

// Count returns the number of transactions in the set, capped at math.MaxInt64.
func (s Set) Count() int64 {
	var n int64
	for _, numbers := range s.byTSID {
		for _, i := range numbers {
			more := i.last - i.first + 1
			if n > math.MaxInt64-more {
				return math.MaxInt64
			}
			n += more
		}
	}
	return n
}
