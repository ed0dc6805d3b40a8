package consumers

import "sync"

// destination is a reader's copy of the tables. It rejects lower versions, as the manual demands.
type destination struct {
	mu   sync.Mutex
	kept map[rowKey]stored
}

type rowKey struct {
	table string
	id    int64
}

type stored struct {
	name    string // "" for a deleted row
	version int64
}

// put reports whether it has removed a row.
func (d *destination) put(table string, id int64, row stored) (removed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	before := d.kept[rowKey{table, id}]
	if row.version < before.version {
		return false
	}

	d.kept[rowKey{table, id}] = row
	return before.name != "" && row.name == ""
}

// below returns the rows with a lower version, including the deleted ones.
func (d *destination) below(table string, version int64) (ids []int64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for key, row := range d.kept {
		if key.table == table && row.version < version {
			ids = append(ids, key.id)
		}
	}
	return ids
}

func (d *destination) rowsOf(table string) rows {
	d.mu.Lock()
	defer d.mu.Unlock()

	found := rows{}
	for key, row := range d.kept {
		if key.table == table && row.name != "" {
			found[key.id] = row.name
		}
	}
	return found
}
