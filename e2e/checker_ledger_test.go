package e2e_test

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// change is the content of one message. A truncate has no key and goes to every partition, so the
// partition stands in for its key.
type change struct {
	topic, key string
	op         kafkasync.Op
}

func (c change) String() string { return fmt.Sprintf("%s of %q on %s", c.op, c.key, c.topic) }

// changes counts the changes of a transaction. A row that is changed twice produces two messages.
type changes map[change]int

// outcome is how a transaction ended, as its writer knows it.
type outcome int

const (
	rolledBack outcome = iota
	committed
	unknown // the connection broke during COMMIT
)

// ledger records what the writers did. Every transaction also inserts its ID into the captured
// table "ledger", which ties its WAL or binlog position to its recorded changes.
type ledger struct {
	mu      sync.Mutex
	did     map[int64]changes
	outcome map[int64]outcome
}

func newLedger() *ledger {
	return &ledger{did: map[int64]changes{}, outcome: map[int64]outcome{}}
}

func (l *ledger) enter(id int64, did changes, how outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.did[id], l.outcome[id] = did, how
}

func (l *ledger) size() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.did)
}

// resolve compares the ledger with the transaction IDs in the database, and returns the
// transactions that committed.
func (l *ledger) resolve(held []int64) (map[int64]changes, []string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	var problems []string
	settled := map[int64]changes{}
	for _, id := range held {
		if did, known := l.did[id]; known && l.outcome[id] != rolledBack {
			settled[id] = did
		} else {
			problems = append(problems, fmt.Sprintf("the database holds transaction %d, which did not commit", id))
		}
	}

	for id, how := range l.outcome {
		if _, holds := settled[id]; !holds && how == committed {
			problems = append(problems, fmt.Sprintf("the database has lost transaction %d", id))
		}
	}
	return settled, problems
}

// sample is an observed checkpoint or confirmed position, and a time by which it was reached.
type sample struct {
	what string
	lsn  uint64
	at   time.Time
}

// evidence is everything needed to verify a run.
type evidence struct {
	ledgerTopic string
	lsn         func(pos string) (uint64, error) // orders positions; nil for Postgres LSNs
	committed   map[int64]changes
	messages    []message // in offset order within each partition
	samples     []sample
	runs        int           // number of pipeline starts that wrote the messages
	deposed     []time.Time   // when a deposed leader had finished what was in flight
	excused     gapExemptions // changes that may be missing
	// positions verified in earlier rounds; further messages for them are duplicates
	earlier        map[uint64]bool
	bulks          *bulkChecker   // transactions that are too large for the ledger; may be nil
	verified       verifiedCounts // set by verdict
	excusedChanges int            // changes inside a gap; set by verdict
	missing        int            // how many of those are really missing
}

// verifiedCounts counts the changes that had to be in Kafka, by topic and operation.
type verifiedCounts map[string]map[kafkasync.Op]int

// publishedTx is a transaction as it appears in Kafka.
type publishedTx struct {
	lsn    uint64
	tx     int64
	named  bool // a message of the ledger table identifies the transaction
	copies map[change][]time.Time
}

// verdict returns the violations of the delivery guarantees.
func (e *evidence) verdict() []string {
	txs, problems := e.transactions()
	whole, lost := e.compare(txs)
	problems = append(problems, lost...)

	order := newOrderChecker()
	for _, at := range e.deposed {
		order.noteResume(at.Add(time.Millisecond - resumeWindow))
	}
	for i := range e.messages {
		m := &e.messages[i]
		order.follow(m, txs[m.Pos].lsn)
	}
	problems = append(problems, order.problems(e.runs)...)
	return append(problems, e.earlyConfirmations(whole)...)
}

// transactions groups the messages by position.
func (e *evidence) transactions() (map[string]*publishedTx, []string) {
	var problems []string
	txs := map[string]*publishedTx{}
	at := map[int64]string{}
	number := e.lsn
	if number == nil {
		number = parseLSN
	}

	for i := range e.messages {
		m := &e.messages[i]
		p := txs[m.Pos]
		if p == nil {
			lsn, err := number(m.Pos)
			if err != nil {
				problems = append(problems, fmt.Sprintf("%s: %v", locationOf(m), err))
			}
			p = &publishedTx{lsn: lsn, copies: map[change][]time.Time{}}
			txs[m.Pos] = p
		}

		c := change{m.Topic, string(m.Key), m.Op}
		if m.Op == kafkasync.Truncated {
			c.key = partitionKey(m.Partition)
		}
		if e.earlier[p.lsn] {
			continue
		}

		p.copies[c] = append(p.copies[c], m.appended)
		if m.Topic != e.ledgerTopic {
			continue
		}

		id, err := strconv.ParseInt(string(m.Key), 10, 64)
		before, seen := at[id]
		inconsistent := p.named && p.tx != id || seen && before != m.Pos
		if err != nil || m.Op != kafkasync.Created || inconsistent {
			problems = append(problems,
				fmt.Sprintf("%s: row %q of the ledger at %s, after transaction %d there and %q elsewhere",
					locationOf(m), m.Key, m.Pos, p.tx, before))
		}
		p.tx, p.named = id, true
		at[id] = m.Pos
	}
	return txs, problems
}

// completedTx is a transaction and the time at which Kafka first had all of its messages.
type completedTx struct {
	lsn uint64
	tx  int64
	at  time.Time
}

// compare checks each transaction against its messages: none may be missing, and none may be extra.
func (e *evidence) compare(txs map[string]*publishedTx) ([]completedTx, []string) {
	var problems []string
	var whole []completedTx
	seen := map[int64]bool{}
	e.verified = verifiedCounts{}

	for pos, p := range txs {
		if e.earlier[p.lsn] {
			continue
		}
		did, ok := e.committed[p.tx]
		if !p.named || !ok {
			problems = append(problems,
				fmt.Sprintf("messages at %s are of no transaction that committed (ledger row: %v, %d): %d changes",
					pos, p.named, p.tx, len(p.copies)))
			continue
		}

		seen[p.tx] = true
		for c := range p.copies {
			if did[c] == 0 {
				problems = append(problems,
					fmt.Sprintf("transaction %d at %s: Kafka has %v, which it did not do", p.tx, pos, c))
			}
		}

		done := completedTx{lsn: p.lsn, tx: p.tx}
		var wrong string
		done.at, wrong = e.bulks.completed(p.lsn, p.tx)
		if wrong != "" {
			problems = append(problems, fmt.Sprintf("transaction %d at %s: %s: LOST", p.tx, pos, wrong))
		}

		for c, want := range did {
			copies := p.copies[c]
			if e.excused.at(c.topic, p.lsn) {
				e.excusedChanges += want
				e.missing += max(0, want-len(copies))
				continue
			}
			e.verified.add(c, want)
			if len(copies) < want {
				problems = append(problems,
					fmt.Sprintf("transaction %d at %s: %v is %d times in Kafka, want at least %d: LOST",
						p.tx, pos, c, len(copies), want))
				continue
			}
			slices.SortFunc(copies, time.Time.Compare)
			if first := copies[want-1]; first.After(done.at) {
				done.at = first
			}
		}
		whole = append(whole, done)
	}

	for _, lsn := range e.bulks.unknownPositions(txs, e.earlier) {
		problems = append(problems,
			fmt.Sprintf("messages of a large transaction at %s, which did not commit", formatLSN(lsn)))
	}

	for id := range e.committed {
		if !seen[id] {
			problems = append(problems, fmt.Sprintf("transaction %d: nothing of it is in Kafka: LOST", id))
		}
	}
	return whole, problems
}

func (v verifiedCounts) add(c change, n int) {
	if v[c.topic] == nil {
		v[c.topic] = map[kafkasync.Op]int{}
	}
	v[c.topic][c.op] += n
}

// earlyConfirmations finds positions that were confirmed before all earlier transactions were in
// Kafka.
func (e *evidence) earlyConfirmations(whole []completedTx) []string {
	slices.SortFunc(whole, func(a, b completedTx) int { return cmp.Compare(a.lsn, b.lsn) })
	slowest := make([]completedTx, len(whole)) // the last to complete among whole[:i+1]
	for i, c := range whole {
		if i > 0 && slowest[i-1].at.After(c.at) {
			c = slowest[i-1]
		}
		slowest[i] = c
	}

	var problems []string
	for _, s := range e.samples {
		// A position confirms every transaction whose commit record, at its lsn, precedes the
		// position.
		n, _ := slices.BinarySearchFunc(whole, s.lsn, func(c completedTx, lsn uint64) int {
			return cmp.Compare(c.lsn, lsn)
		})
		if n > 0 && slowest[n-1].at.After(s.at) {
			problems = append(problems,
				fmt.Sprintf("%s was at %s by %s, but transaction %d at %s was not in Kafka before %s: EARLY",
					s.what, formatLSN(s.lsn), s.at.Format(time.StampMicro), slowest[n-1].tx,
					formatLSN(slowest[n-1].lsn), slowest[n-1].at.Format(time.StampMicro)))
		}
	}
	return problems
}

func locationOf(m *message) string { return fmt.Sprintf("%s/%d@%d", m.Topic, m.Partition, m.Offset) }

func partitionKey(p int32) string { return fmt.Sprintf("partition %d", p) }

func parseLSN(text string) (uint64, error) {
	var high, low uint32
	if _, err := fmt.Sscanf(text, "%X/%X", &high, &low); err != nil {
		return 0, fmt.Errorf("%q is not an LSN: %w", text, err)
	}
	return uint64(high)<<32 | uint64(low), nil
}

func formatLSN(lsn uint64) string { return fmt.Sprintf("%X/%X", lsn>>32, uint32(lsn)) }
