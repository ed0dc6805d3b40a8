package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// storeName is the name of both the store and its index.
const storeName = "products"

// storeQuery builds the documents. %s is the database's aggregate that collects the SKUs into a
// JSON array.
const storeQuery = `SELECT p.id, p.name, p.price, c.name AS category,
       (SELECT %s FROM variants v WHERE v.product_id = p.id) AS skus
FROM products p LEFT JOIN categories c ON c.id = p.category_id`

// joinedTablesSQL creates the other two tables of the query, on any of the databases. The products
// that are in stock have variants.
const joinedTablesSQL = `
	CREATE TABLE categories (id BIGINT PRIMARY KEY, name VARCHAR(100) NOT NULL);
	CREATE TABLE variants (sku VARCHAR(40) PRIMARY KEY, product_id BIGINT NOT NULL);
	INSERT INTO categories SELECT DISTINCT category_id, CONCAT('category ', category_id) FROM products;
	INSERT INTO variants SELECT CONCAT(id, '-red'), id FROM products WHERE on_stock;
	CREATE INDEX by_category ON products (category_id);
	CREATE INDEX by_product ON variants (product_id);`

const categories = 100

// storeTimeout is how long the demo waits for the store to make progress. It exceeds stallTimeout
// because the store may first have to handle many messages that change no document.
const storeTimeout = 3 * time.Minute

// document is a product as the store holds it.
type document struct {
	Name     string
	Price    float64
	Category string
	SKUs     []string
}

// matchesJSON reports whether the JSON in body equals d.
func (d document) matchesJSON(body []byte) bool {
	var got document
	if json.Unmarshal(body, &got) != nil {
		return false
	}

	slices.Sort(got.SKUs) // MySQL aggregates them in no particular order
	return got.Name == d.Name && got.Price == d.Price && got.Category == d.Category && slices.Equal(got.SKUs, d.SKUs)
}

// expectedDocuments builds the expected documents by ID from the tables, independently of the
// store's query and code.
func expectedDocuments(ctx context.Context, db database) (map[string]document, error) {
	rows, err := db.query(ctx, `SELECT p.id, p.name, p.price, c.name, v.sku
		FROM products p LEFT JOIN categories c ON c.id = p.category_id LEFT JOIN variants v ON v.product_id = p.id`)
	if err != nil {
		return nil, fmt.Errorf("joining the tables: %w", err)
	}

	all := make(map[string]document, len(rows))
	for _, row := range rows {
		d := document{Name: row[1], Category: row[3], SKUs: all[row[0]].SKUs}
		if d.Price, err = strconv.ParseFloat(row[2], 64); err != nil {
			return nil, fmt.Errorf("joining the tables: %w", err)
		}

		if row[4] != "" {
			d.SKUs = append(d.SKUs, row[4])
			slices.Sort(d.SKUs)
		}
		all[row[0]] = d
	}
	return all, nil
}

// storeComparison is the result of comparing the store's documents with the source tables.
type storeComparison struct {
	rows  int // the number of products
	wrong int // the number of products whose document is missing or differs
	held  int // the number of documents in the store
}

// checkStoreMatchesTables returns an error if a document is missing, wrong or surplus.
func (c storeComparison) checkStoreMatchesTables() error {
	if c.wrong > 0 || c.held != c.rows {
		return fmt.Errorf("the store has %s documents for %s products, and %s are missing or differ from the tables",
			human.WithCommas(c.held), human.WithCommas(c.rows), human.WithCommas(c.wrong))
	}
	return nil
}

// awaitDocumentsMatch waits until the store has all wanted documents, or has made no progress for
// timeout, and returns the remaining differences.
func awaitDocumentsMatch(
	ctx context.Context, scr *screen, t target, want map[string]document, timeout time.Duration,
) (c storeComparison, err error) {
	left := slices.Collect(maps.Keys(want))
	for moved := time.Now(); len(left) > 0 && time.Since(moved) <= timeout; {
		scr.printWaiting("the store to match the tables: %s of %s documents match",
			human.WithCommas(len(want)-len(left)), human.WithCommas(len(want)))

		ids := slices.Clone(left[:min(len(left), 1000)])
		bodies, err := t.get(ctx, ids)
		if err != nil {
			return c, fmt.Errorf("reading the store: %w", err)
		}

		wrong := slices.DeleteFunc(ids, func(id string) bool { return want[id].matchesJSON(bodies[id]) })
		left = append(left[len(ids):], wrong...)
		if len(wrong) < len(ids) {
			moved = time.Now()
		}

		if len(wrong) > 0 {
			if !wait.For(ctx, 50*time.Millisecond) { // leaves the CPU to the store
				return c, context.Cause(ctx)
			}
		}
	}

	c.rows = len(want)
	c.wrong = len(left)
	if c.held, err = t.count(ctx); err != nil {
		return c, fmt.Errorf("counting the documents of the store: %w", err)
	}
	return c, nil
}

func (d *demo) compareStoreWithTables(ctx context.Context) (storeComparison, error) {
	want, err := expectedDocuments(ctx, d.stack.db)
	if err != nil {
		return storeComparison{}, err
	}
	return awaitDocumentsMatch(ctx, d.screen, d.stack.target, want, storeTimeout)
}

// awaitInitialLoad waits until the nodes report that the initial load is complete, and compares the
// store with the tables.
func (d *demo) awaitInitialLoad(ctx context.Context) error {
	var last storeStatus
	ok, err := pollUntilDoneOrStalled(ctx, storeTimeout, 100*time.Millisecond, func() (bool, int) {
		if response, ok := d.stack.status(ctx); ok && len(response.Stores) == 1 {
			last = response.Stores[0]
		}
		d.screen.printWaiting("the store's initial load: %s of %s documents",
			human.WithCommas(max(0, last.Documents)), human.WithCommas(d.cfg.Rows))
		return last.State == "following", last.Documents
	})

	if err == nil && !ok {
		err = fmt.Errorf("the initial load did not finish (state %q, last error %q)", last.State, last.Error)
	}
	if err != nil {
		return fmt.Errorf("waiting for the store: %w", err)
	}

	c, err := d.compareStoreWithTables(ctx)
	if err != nil {
		return err
	}
	if err := c.checkStoreMatchesTables(); err != nil {
		return err
	}

	d.screen.printLine("  %s started empty, and now has all %s documents. This needed no code, only this query in the config file:",
		d.stack.target.info().name, human.WithCommas(c.rows))
	for line := range strings.SplitSeq(d.stack.documentQuerySQL(), "\n") {
		d.screen.printRemark("    %s", line)
	}
	return d.screen.err
}

// showUpdatesToJoinedTables changes the categories and variants tables, and prints an affected
// document before and after. It also compares all documents with the tables.
func (d *demo) showUpdatesToJoinedTables(ctx context.Context) (err error) {
	d.screen.printTitle("The store stays in sync with all three tables of its query")

	const product = inStockEvery
	const category = product%categories + 1
	show := func() error {
		id := strconv.Itoa(product)
		bodies, err := d.stack.target.get(ctx, []string{id})
		if err != nil {
			return fmt.Errorf("reading the store: %w", err)
		}
		d.screen.printLine("  %s\n  %s", d.screen.formatCommandLine("$", d.stack.target.info().read+id), d.screen.green(string(bodies[id])))
		return d.screen.err
	}

	// Stop at a difference without reporting it: the demo's final summary does that.
	if d.stored, err = d.compareStoreWithTables(ctx); err != nil || d.stored.checkStoreMatchesTables() != nil {
		return err
	}
	if err := show(); err != nil {
		return err
	}

	for _, sql := range []string{
		fmt.Sprintf("UPDATE categories SET name = 'teapots' WHERE id = %d", category),
		fmt.Sprintf("INSERT INTO variants VALUES ('%d-blue', %[1]d)", product),
	} {
		d.screen.printLine("  %s", d.screen.formatCommandLine(d.stack.kind.prompt, sql+";"))
		if _, err := d.stack.db.query(ctx, sql); err != nil {
			return fmt.Errorf("running %s: %w", sql, err)
		}
	}

	if d.stored, err = d.compareStoreWithTables(ctx); err != nil || d.stored.checkStoreMatchesTables() != nil {
		return err
	}
	if err := show(); err != nil {
		return err
	}

	d.screen.printLine("  %s matches the join of products, categories and variants: all %s documents were read and compared",
		d.stack.target.info().name, human.WithCommas(d.stored.rows))
	return d.screen.err
}
