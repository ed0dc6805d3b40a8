package cluster

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
)

// workload is one case. Table n gets a share of 1/n of its rows.
type workload struct {
	name        string
	tables      int
	rate, width int // transactions a second, and rows in each; 0 for one large statement
	roundTrip   time.Duration
}

func (w workload) isStatement() bool { return w.rate == 0 }

// plan is the transactions of one measurement, which are counted from 1.
type plan struct {
	workload

	base          int // the last ID before the first row
	transactions  int
	firstMeasured int       // the first transaction after the lead-in
	shares        []float64 // of the tables, cumulative
}

// newPlan reserves the IDs of a workload.
func (d *deployment) newPlan(w workload, leadIn, lasts time.Duration) *plan {
	p := &plan{
		workload:      w,
		base:          d.lastID,
		transactions:  int((leadIn + lasts).Seconds() * float64(w.rate)),
		firstMeasured: int(leadIn.Seconds()*float64(w.rate)) + 1,
		shares:        []float64{1},
	}
	if w.isStatement() {
		p.transactions = 1
		p.width = d.statementRows
	}

	for n := 2; n <= w.tables; n++ {
		p.shares = append(p.shares, p.shares[n-2]+1/float64(n))
	}

	d.lastID += p.rowCount()
	return p
}

func (p *plan) rowCount() int { return p.transactions * p.width }

func (p *plan) writes() database.Writes {
	return database.Writes{Count: p.transactions, Rate: max(1, p.rate), SQL: p.sql}
}

// rows returns the table, counted from 1, and the ID of each row that a transaction inserts. The
// tables are the same for every contender.
func (p *plan) rows(tx int) iter.Seq2[int, int] {
	return func(yield func(table, id int) bool) {
		random := rand.New(rand.NewPCG(uint64(tx), 1))
		first := p.base + (tx-1)*p.width + 1

		for i := range p.width {
			table, _ := slices.BinarySearch(p.shares, random.Float64()*p.shares[p.tables-1])
			if !yield(table+1, first+i) {
				return
			}
		}
	}
}

func (p *plan) sql(tx int) string {
	if p.isStatement() {
		return fmt.Sprintf("INSERT INTO t1 SELECT n + %d, 'x' FROM numbers", p.base)
	}

	sql := []byte("BEGIN;")
	for table, id := range p.rows(tx) {
		sql = fmt.Appendf(sql, "INSERT INTO t%d VALUES (%d, 'x');", table, id)
	}
	return string(sql) + "COMMIT"
}
