package sim

import (
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// AddColumn adds a column to items, with the same value in each row. Only WholeRows selects it.
func (d *Database) AddColumn(column source.Field) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.added = append(d.added, column)
}

func (d *Database) addedFields(query string) []source.Field {
	d.mu.Lock()
	defer d.mu.Unlock()

	if query != WholeRows {
		return nil
	}
	return d.added
}

type simDocuments struct {
	sourcetest.PlainDocuments

	db    *Database
	query string
}

func (d simDocuments) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	return d.db.standby.awaitVisible(ctx, commits)
}

func (d simDocuments) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if fault := d.db.RowFault.Load(); fault != nil {
		return d.loadWithFault(ctx, *fault, keys, each)
	}
	return d.load(keys, each)
}

func (d simDocuments) load(keys []string, each func(int, []source.Field, error) error) error {
	result, err := d.db.evaluate(d.query)
	added := d.db.addedFields(d.query)
	for i, key := range keys {
		if name, ok := result[key]; ok && err == nil {
			err = each(i, append([]source.Field{
				{Name: "id", Value: source.Value{Kind: source.Int, Bytes: []byte(key)}},
				{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(name)}},
			}, added...), nil)
		}
	}
	return err
}

func (d simDocuments) Keys(_ context.Context, after string, limit int) (keys []string, next string, err error) {
	d.db.mu.Lock()
	defer d.db.mu.Unlock()
	for id := range d.db.items {
		keys = append(keys, strconv.FormatInt(id, 10))
	}
	keys, next = pageOf(keys, after, limit)
	return keys, next, nil
}

func (d simDocuments) KeysOnly() source.Documents { return simKeys{d} }

type simKeys struct{ simDocuments }

func (k simKeys) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if err := k.db.prepare(k.query); err != nil { // a real loader learns the key from the query
		return err
	}

	all, _, err := k.Keys(ctx, "", math.MaxInt)
	for i, key := range keys {
		if _, exists := slices.BinarySearch(all, key); exists && err == nil {
			err = each(i, nil, nil)
		}
	}
	return err
}

func pageOf(ids []string, after string, limit int) (page []string, next string) {
	ids = slices.DeleteFunc(ids, func(id string) bool { return id <= after })
	slices.Sort(ids)
	if len(ids) > limit {
		return ids[:limit], ids[limit-1]
	}
	return ids, ""
}
