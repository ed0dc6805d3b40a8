package examples_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/sync/errgroup"
)

// words returns the words that product names are made of.
func words() []string {
	return []string{"red", "blue", "small", "large", "teapot", "kettle", "cup", "saucer"}
}

const insertSome = `INSERT INTO products (name, price)
	SELECT (ARRAY['red','blue','small','large'])[1 + n % 4] || ' ' || (ARRAY['teapot','kettle','cup'])[1 + n % 3],
		n % 1000 / 10.0 FROM generate_series(1, $1::int) n`

// runLoad runs small transactions concurrently with the bulk statements, and returns when both are
// done.
func (f *fixture) runLoad(t *testing.T, seed uint64, bulk ...string) {
	t.Helper()
	const writers, transactions = 3, 150
	group, ctx := errgroup.WithContext(t.Context())

	for n := range writers {
		group.Go(func() error {
			rng := rand.New(rand.NewPCG(seed, uint64(n)))
			for range transactions {
				if err := f.randomWrite(ctx, rng); err != nil {
					return err
				}
			}
			return nil
		})
	}

	group.Go(func() error {
		for _, sql := range bulk {
			if _, err := f.primary.Exec(ctx, sql); err != nil {
				return fmt.Errorf("%s: %w", sql, err)
			}
		}
		return nil
	})

	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

// randomWrite runs one small transaction.
func (f *fixture) randomWrite(ctx context.Context, rng *rand.Rand) error {
	const some = "(SELECT id FROM products OFFSET $1 LIMIT 1)"
	n := rng.IntN(2000)
	var sql string
	args := []any{n}
	switch rng.IntN(6) {
	case 0:
		all := words()
		sql = "INSERT INTO products (name, price) VALUES ($2, $1::int)"
		args = append(args, all[rng.IntN(len(all))]+" "+all[rng.IntN(len(all))])
	case 1:
		sql = "DELETE FROM products WHERE id = " + some
	case 2:
		sql = "UPDATE products SET id = nextval('products_id_seq') WHERE id = " + some
	case 3:
		sql = "UPDATE products SET name = name || ' set' WHERE id = " + some
	default:
		sql = "UPDATE products SET price = price + 1 WHERE id = " + some
	}

	if _, err := f.primary.Exec(ctx, sql, args...); err != nil {
		return fmt.Errorf("%s: %w", sql, err)
	}
	return nil
}
