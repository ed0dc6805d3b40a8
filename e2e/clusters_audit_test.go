package e2e_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// shopAudit compares Kafka and a Redis store with what a shopLoad did.
type shopAudit struct {
	t       testing.TB
	brokers string
	prefix  string // of the topics, and of the store's keys
	read    offsets

	seen     map[change]time.Time // when a message last appeared; the topic is the table's name
	swept    map[string]time.Time // when a backfill of a whole table last ended
	newest   int                  // the highest ID of an item that was inserted or resent
	resent   map[string]int       // backfill messages since the last verdict, by table
	verified int                  // the transactions of earlier verdicts
}

func newShopAudit(t testing.TB) *shopAudit {
	t.Helper()
	return &shopAudit{
		t: t, brokers: devtest.Kafka(t).Brokers(), prefix: devtest.Topic(t),
		seen: map[change]time.Time{}, swept: map[string]time.Time{}, resent: map[string]int{},
	}
}

// readNew reads the messages that arrived since the last call.
func (a *shopAudit) readNew() {
	a.t.Helper()
	to := endOffsets(a.t, a.brokers, a.prefix+"-ledger", a.prefix+"-items")
	readBetween(a.t, a.brokers, a.read, to, func(r *kgo.Record) { a.take(parseRecord(a.t, r)) })
	a.read = to
}

func (a *shopAudit) take(m message) {
	if m.Delayed != 0 {
		return
	}
	table := strings.TrimPrefix(m.Table, "shop.")
	a.seen[change{table, string(m.Key), m.Op}] = m.appended

	if m.Op == kafkasync.Refreshed {
		a.resent[table]++
	}
	if m.Sweep != 0 {
		a.swept[table] = m.appended
	}
	if id, err := strconv.Atoi(string(m.Key)); err == nil && table == "items" {
		a.newest = max(a.newest, id)
	}
}

// verdict checks the transactions since the last verdict. ledger and items are the rows that the
// database has now.
func (a *shopAudit) verdict(txs []shopTx, ledger, items [][]string, mayResend bool) (problems []string) {
	a.t.Helper()
	a.readNew()

	exists := map[[2]string]bool{}
	for table, rows := range map[string][][]string{"ledger": ledger, "items": items} {
		for _, row := range rows {
			exists[[2]string{table, row[0]}] = true
		}
	}

	var published, repaired, gone int
	for id := a.verified; id < len(txs); id++ {
		if !exists[[2]string{"ledger", strconv.Itoa(id)}] {
			gone++
			continue
		}
		began := txs[id].began.Truncate(time.Millisecond) // as Kafka's timestamps are
		for _, c := range txs[id].did {
			switch {
			case !a.seen[c].Before(began):
				published++
			case !a.swept[c.topic].Before(began) && (!exists[[2]string{c.topic, c.key}] || a.sentSince(c, began)):
				repaired++
			default:
				problems = append(problems,
					fmt.Sprintf("transaction %d at %s: %v was neither published nor resent: LOST",
						id, began.Format(time.StampMilli), c))
			}
		}
	}

	if published+repaired == 0 {
		problems = append(problems, "no change was verified")
	}
	if !mayResend && a.resent["items"] > 0 {
		problems = append(problems,
			fmt.Sprintf("got %d resent rows of a table with a delay, want none: "+
				"the position was valid on the new server", a.resent["items"]))
	}

	a.t.Logf("%d changes were published, and %d repaired by a backfill; %d transactions did not survive; resent: %v",
		published, repaired, gone, a.resent)
	a.verified = len(txs)
	clear(a.resent)
	return problems
}

// sentSince reports whether a message has made consumers load the row of a change since a time.
func (a *shopAudit) sentSince(c change, since time.Time) bool {
	return slices.ContainsFunc([]kafkasync.Op{kafkasync.Refreshed, kafkasync.Updated}, func(op kafkasync.Op) bool {
		return !a.seen[change{c.topic, c.key, op}].Before(since)
	})
}

// compareStore checks that the store has exactly the given items.
func (a *shopAudit) compareStore(items [][]string) []string {
	t := a.t
	t.Helper()
	client := goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
	defer client.Close()

	got, want := map[string]map[string]any{}, map[string]map[string]any{}
	for _, row := range items {
		want[row[0]] = map[string]any{"id": json.Number(row[0]), "n": json.Number(row[1])}
	}

	keys, err := client.Keys(t.Context(), a.prefix+":[-0-9]*").Result()
	noError(t, err)
	for _, key := range keys {
		text, err := client.Get(t.Context(), key).Result()
		noError(t, err)
		var doc map[string]any
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		noError(t, decoder.Decode(&doc))
		got[strings.TrimPrefix(key, a.prefix+":")] = doc
	}

	if problem := diffDocuments(got, want); problem != "" {
		return []string{"the store differs after store wait --strict: " + problem}
	}
	return nil
}
