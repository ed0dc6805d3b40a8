package redstream

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync"
)

// lagWarningAfter is how long an entry may wait for a consumer before the status warns.
const lagWarningAfter = 10 * time.Minute

// entryID is a parsed stream entry id, such as 1798011281700-11. Ids cannot be compared as strings,
// because -11 would sort before -9.
type entryID struct{ millisecond, number uint64 }

// parseEntryID parses an entry id. For invalid input it returns the zero ID, which precedes all
// entries.
func parseEntryID(text string) entryID {
	first, second, _ := strings.Cut(text, "-")
	millisecond, err1 := strconv.ParseUint(first, 10, 64)
	number, err2 := strconv.ParseUint(cmp.Or(second, "0"), 10, 64)
	if err1 != nil || err2 != nil {
		return entryID{}
	}
	return entryID{millisecond, number}
}

func (i entryID) compare(b entryID) int {
	return cmp.Or(cmp.Compare(i.millisecond, b.millisecond), cmp.Compare(i.number, b.number))
}

// slowestConsumer is the consumer that is furthest behind in a stream.
type slowestConsumer struct {
	stream, consumer string
	done             entryID // its last processed entry; zero if there is none
}

// slowestConsumers returns the slowest consumer of each named stream.
func (s *streams) slowestConsumers(ctx context.Context, names []string) ([]slowestConsumer, error) {
	var keys []string
	for _, name := range names {
		for _, consumer := range s.cfg.Consumers {
			keys = append(keys, s.prefix+"offset:"+name+":"+consumer)
		}
	}

	offsets, err := s.server.MGet(ctx, keys...).Result()
	if err != nil {
		return nil, s.server.WrapWithRemedy("reading the offsets of the consumers in", err)
	}

	all := make([]slowestConsumer, len(names))
	for i, name := range names {
		for j, consumer := range s.cfg.Consumers {
			text, _ := offsets[i*len(s.cfg.Consumers)+j].(string)
			if done := parseEntryID(text); j == 0 || done.compare(all[i].done) < 0 {
				all[i] = slowestConsumer{name, consumer, done}
			}
		}
	}
	return all, nil
}

// suggestFix returns the advice for a consumer that blocks its stream.
func (c slowestConsumer) suggestFix() string {
	fix := fmt.Sprintf("start or speed up the Redstream::Consumer with name: %q and stream_name: %q; if the consumer is retired, "+
		"remove it from the store's consumers list", c.consumer, c.stream)
	if c.done == (entryID{}) {
		return "the consumer has never read this stream, so check that the store's namespace, " +
			"stream and shards match the application's; " + fix
	}
	return fix
}

// streamFullError returns the error for a shard that has reached max_length.
func (s *streams) streamFullError(ctx context.Context, shard int) error {
	found, err := s.slowestConsumers(ctx, s.names[shard:shard+1])
	if err != nil {
		return err
	}

	c := found[0]
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What: fmt.Sprintf("the stream %s has reached max_length: %d entries are waiting for the consumer %s",
			c.stream, s.cfg.MaxLength, c.consumer),
		Risk: "new changes are held in Kafka, so the stream's other consumers are delayed too",
		Fix:  c.suggestFix(),
	}
}

// Trim implements target.Queue. It deletes the stream entries that all consumers have processed,
// and returns warnings for the status, such as about a lagging consumer. A consumer without an
// offset has processed nothing, so all entries are kept for that consumer.
func (s *streams) Trim(ctx context.Context, generation string) ([]kafkasync.Fault, error) {
	if _, err := s.runScript(ctx, "looking for lost entries in", lossCheckLua+"return 0", generation); err != nil {
		return nil, err
	}
	all, err := s.slowestConsumers(ctx, s.names)
	if err != nil {
		return nil, err
	}

	pipe := s.server.Pipeline()
	oldest := make([]*goredis.XMessageSliceCmd, len(all))
	locks := make([]string, len(all))
	for i, c := range all {
		if c.done != (entryID{}) {
			pipe.XTrimMinID(ctx, s.cfg.streamKey(c.stream), fmt.Sprintf("%d-%d", c.done.millisecond, min(c.done.number, math.MaxUint64-1)+1))
		}
		oldest[i] = pipe.XRangeN(ctx, s.cfg.streamKey(c.stream), "-", "+", 1)
		locks[i] = s.prefix + "lock:trimmer:" + c.stream
	}
	trimmers := pipe.Exists(ctx, locks...)
	truncated := pipe.Exists(ctx, s.truncateWarningKey())
	if _, err := pipe.Exec(ctx); err != nil {
		return nil, s.server.WrapWithRemedy("trimming the streams in", err)
	}

	var warnings []kafkasync.Fault
	if at := slices.IndexFunc(oldest, isOldestEntryOverdue); at >= 0 {
		warnings = append(warnings, kafkasync.Fault{
			What: fmt.Sprintf("the consumer %s is more than %.0f minutes behind in the stream %s",
				all[at].consumer, lagWarningAfter.Minutes(), all[at].stream),
			Risk: fmt.Sprintf("once the stream has %d entries, new changes are held in Kafka, so the stream's other consumers are delayed too",
				s.cfg.MaxLength),
			Fix: all[at].suggestFix(),
		})
	}
	if trimmers.Val() > 0 {
		warnings = append(warnings, kafkasync.Fault{
			What: "a Redstream::Trimmer is running on the stream " + s.cfg.Stream,
			Risk: "if more than ten entries are written in a millisecond, the Trimmer deletes entries that a consumer has not read",
			Fix:  "stop the Trimmer: kafkasync trims the stream itself",
		})
	}
	if truncated.Val() > 0 {
		warnings = append(warnings, kafkasync.Fault{
			What: "the store's table was truncated within the last day, and a Redstream stream has no entry type for a TRUNCATE",
			Risk: "the consumers of the stream " + s.cfg.Stream + " still hold data for the truncated rows",
			Fix:  "delete those rows from the consumers' data",
		})
	}
	return warnings, nil
}

// isOldestEntryOverdue reports whether the oldest entry of a stream has waited for too long.
func isOldestEntryOverdue(oldest *goredis.XMessageSliceCmd) bool {
	entries := oldest.Val()
	return len(entries) > 0 && parseEntryID(entries[0].ID).millisecond < uint64(time.Now().Add(-lagWarningAfter).UnixMilli())
}
