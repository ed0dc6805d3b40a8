package deadletter

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// A Set knows only where its letters are. A page that shows some of them asks every few seconds, so
// this file reads each one once, and keeps a shortened copy.

const (
	// maxListed bounds the copies, to about a megabyte.
	maxListed = 1000
	// maxKeyBytes and maxErrorRunes bound one copy.
	maxKeyBytes, maxErrorRunes = 200, 500
)

// Letter describes the letter of an open row.
type Letter struct {
	Topic, Table string // of its message
	Key          string
	KeyIsCut     bool
	Sweep        bool // a sweep has failed, and not the row of Key
	Error        string
	At           time.Time
}

// Oldest returns the first n of a consumer's open letters, the oldest first.
func (s *Set) Oldest(ctx context.Context, reader scan.Reader, consumer string, n int) (letters []Letter, _ error) {
	places := s.oldestPlaces(consumer, n)

	s.listing.Lock()
	defer s.listing.Unlock()
	if s.listed == nil || len(s.listed)+len(places) > maxListed {
		s.listed = map[place]Letter{}
	}

	if err := s.readUnlisted(ctx, reader, places); err != nil {
		return nil, err
	}
	for _, at := range places {
		if l, found := s.listed[at]; found { // the retention may have deleted it
			letters = append(letters, l)
		}
	}
	return letters, nil
}

func (s *Set) oldestPlaces(consumer string, n int) []place {
	var places []place

	s.mu.RLock()
	for _, l := range s.open {
		if l.consumer == consumer && l.partition != justSent {
			places = append(places, l.place)
		}
	}
	s.mu.RUnlock()

	slices.SortFunc(places, func(a, b place) int {
		return cmp.Or(cmp.Compare(a.written, b.written), cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})
	return places[:min(n, len(places))]
}

// readUnlisted adds the letters at some places to s.listed.
func (s *Set) readUnlisted(ctx context.Context, reader scan.Reader, places []place) error {
	wanted := map[place]bool{}
	spans := map[int32]scan.Range{}
	for _, at := range places {
		if _, found := s.listed[at]; found {
			continue
		}
		wanted[at] = true

		r, found := spans[at.partition]
		if !found {
			r = scan.Range{PartitionKey: rdkafka.KeyOf(s.topic, at.partition), From: at.offset}
		}
		r.From = min(r.From, at.offset)
		r.To = max(r.To, at.offset+1)
		spans[at.partition] = r
	}

	ranges := slices.Collect(maps.Values(spans))
	var decoder group.Decoder
	return reader.Read(ctx, ranges, func(i int, r *group.Record) bool {
		if at := (place{partition: ranges[i].Number, offset: r.Offset, written: r.Written.UnixMilli()}); wanted[at] {
			s.listed[at] = describe(&decoder, r)
		}
		return true
	})
}

func describe(decoder *group.Decoder, r *group.Record) Letter {
	m := decode(decoder, r).message
	l := Letter{
		Topic:    m.Topic,
		Table:    m.Table,
		Key:      string(r.Key[:min(len(r.Key), maxKeyBytes)]),
		KeyIsCut: len(r.Key) > maxKeyBytes,
		Sweep:    m.Sweep > 0,
		At:       r.Written,
	}

	for _, h := range r.Headers {
		if string(h.Name) == HeaderError {
			l.Error = human.Abbreviate(string(h.Value), maxErrorRunes)
		}
	}
	return l
}
