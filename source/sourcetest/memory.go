package sourcetest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// HookPoint identifies a step at which Memory calls its hook.
type HookPoint string

// The points at which Memory calls its test hook: before and after a method has taken effect.
const (
	BeforeFirstStart HookPoint = "Head, before"
	AfterFirstStart  HookPoint = "Head, after"
	BeforeOpen       HookPoint = "Open, before"
	AfterOpen        HookPoint = "Open, after"
	BeforeNext       HookPoint = "Next, before"
	AfterNext        HookPoint = "Next, after"
	BeforeConfirm    HookPoint = "Confirm, before"
	AfterConfirm     HookPoint = "Confirm, after"
	BeforeClose      HookPoint = "Close, before"
)

// Memory is a fake in-memory database with one replication slot. It also implements source.Source.
// It keeps its log until the reader confirms it, and allows one open stream at a time.
type Memory struct {
	limit  int
	hook   func(HookPoint) error
	prefix string // the schema prefix of table names

	mu         sync.Mutex
	log        []*transaction // numbered from 1; confirmed transactions cannot be reread
	tables     map[string]*source.Table
	slotExists bool
	confirmed  int // number of the last confirmed transaction
	stream     *memoryStream
	changed    chan struct{} // closed and replaced when the log grows or the stream is disconnected
}

// transaction is a committed transaction in the log.
type transaction struct {
	rows      []change
	committed time.Time
}

type change struct {
	table    *source.Table
	op       kafkasync.Op
	key, old []int64
	text     string
	oldText  string
}

// NewMemory returns an empty database whose batches have at most limit changes. hook, which may be
// nil, injects failures. It is called before and after operations such as Open and Next, and an
// error from it makes that operation fail with the same error.
func NewMemory(limit int, hook func(HookPoint) error) *Memory {
	if hook == nil {
		hook = func(HookPoint) error { return nil }
	}

	m := &Memory{limit: max(1, limit), hook: hook, tables: make(map[string]*source.Table), changed: make(chan struct{})}
	for _, name := range []string{Items, Lines} {
		m.tables[name] = &source.Table{
			Name:       name,
			Columns:    columnsOf(name),
			PrimaryKey: keyColumnsOf(name),
			// As in Postgres, the log has the old values of only the key.
			OldUnknown: []string{textColumnName(name)},
			Identity:   keyColumnsOf(name),
		}
	}
	return m
}

// WithSchemaPrefix prefixes the table names with a schema, as the table rules of a config file
// expect. It has to be called before any other method.
func (m *Memory) WithSchemaPrefix(schema string) *Memory {
	m.prefix = schema + "."
	for name, table := range m.tables {
		table.Name = m.prefix + name
	}
	return m
}

// WithTenants adds a schema with both tables for each tenant. A Row names such a table in full, as
// in "a.items". It has to be called before any other method but WithSchemaPrefix.
func (m *Memory) WithTenants(tenants ...string) *Memory {
	for _, tenant := range tenants {
		for _, name := range []string{Items, Lines} {
			table := *m.tables[name]
			table.Name = source.FullName(tenant, name)
			m.tables[table.Name] = &table
		}
	}
	return m
}

// capturedTables returns all tables, in the order of their names.
func (m *Memory) capturedTables() (captured []source.Coverage) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for i, name := range slices.Sorted(maps.Keys(m.tables)) {
		captured = append(captured, source.Coverage{Table: m.tables[name].Name, ID: strconv.Itoa(i + 1)})
	}
	return captured
}

// Rename gives a table another name in its later changes. A Row still calls it by its first name.
func (m *Memory) Rename(table, to string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	renamed := *m.tables[table]
	renamed.Name = to
	m.tables[table] = &renamed
}

// Commit appends a transaction to the log.
func (m *Memory) Commit(tx Tx) {
	m.mu.Lock()
	defer m.mu.Unlock()

	t := &transaction{committed: time.Now()}
	for _, s := range tx {
		table := m.tables[s.Row.Table]
		if s.Kind == AddColumn {
			changed := *table
			changed.Columns = append(slices.Clone(table.Columns), "extra")
			m.tables[s.Row.Table] = &changed
			continue
		}
		t.rows = append(t.rows, s.rowChanges(table)...)
	}

	m.log = append(m.log, t)
	m.wakeStreams()
}

func (s Step) rowChanges(table *source.Table) []change {
	row := change{table: table, key: s.Row.Key, text: s.Row.Text, oldText: s.OldText}
	if s.OldText != "" {
		row.old = s.Row.Key
	}

	switch s.Kind {
	case Insert:
		row.op = kafkasync.Created
	case Update:
		row.op = kafkasync.Updated
	case Delete:
		row.op = kafkasync.Deleted
		row.key = nil
		row.old = s.Row.Key
	case Rekey:
		row.op = kafkasync.Updated
		row.old = s.From
	case Truncate:
		row.op = kafkasync.Truncated
		row.key = nil
	case BulkInsert:
		var all []change
		for i := range s.Count {
			all = append(all, change{
				table: table,
				op:    kafkasync.Created,
				key:   []int64{s.Row.Key[0] + int64(i)},
				text:  s.Row.Text,
			})
		}
		return all
	default:
		return nil
	}
	return []change{row}
}

// Disconnect ends the open stream, like a lost connection or a killed reader.
func (m *Memory) Disconnect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stream = nil
	m.wakeStreams()
}

// LoseSlot ends the open stream and drops the slot at once, so that no reader reconnects between.
func (m *Memory) LoseSlot() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stream = nil
	m.slotExists = false
	m.wakeStreams()
}

// EndPosition returns the position after the last transaction.
func (m *Memory) EndPosition() source.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return formatMemoryPosition(len(m.log))
}

// ConfirmedPosition returns the last confirmed position; "" before the first PrepareFirstStart.
func (m *Memory) ConfirmedPosition() source.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.slotExists {
		return ""
	}
	return formatMemoryPosition(m.confirmed)
}

// CountChangesBefore returns the number of changes before p.
func (m *Memory) CountChangesBefore(p source.Position) (int, error) {
	number, err := parseMemoryPosition(p)
	if err != nil {
		return 0, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if number > len(m.log) {
		return 0, fmt.Errorf("position %q lies beyond the end of the log, %d", p, len(m.log))
	}

	count := 0
	for _, t := range m.log[:number] {
		count += len(t.rows)
	}
	return count, nil
}

// PrepareFirstStart implements source.Source. It creates the slot, or reuses the slot of an
// interrupted first start.
func (m *Memory) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (source.Position, error) {
	if err := m.hook(BeforeFirstStart); err != nil {
		return "", err
	}

	if !memory.ServerSetupStarted() {
		if m.hasSlot() {
			return "", &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  "the slot exists already",
				Risk:  "what it was read by",
			}
		}
		if err := memory.MarkServerSetupStarted(ctx); err != nil {
			return "", err
		}
	}

	if err := memory.SaveCapturedTables(ctx, m.capturedTables(), nil); err != nil {
		return "", err
	}

	at := m.ensureSlot()
	if err := m.hook(AfterFirstStart); err != nil {
		return "", err
	}
	return at, nil
}

func (m *Memory) hasSlot() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.slotExists
}

// ensureSlot creates the slot if there is none, and returns its confirmed position.
func (m *Memory) ensureSlot() source.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.slotExists {
		m.slotExists = true
		m.confirmed = len(m.log)
	}
	return formatMemoryPosition(m.confirmed)
}

// Open implements source.Source.
func (m *Memory) Open(_ context.Context, from source.Position, _ source.PipelineState) (source.Stream, error) {
	if err := m.hook(BeforeOpen); err != nil {
		return nil, err
	}

	s, err := m.attachStream(from)
	if err != nil {
		return nil, err
	}

	if err := m.hook(AfterOpen); err != nil {
		m.Disconnect()
		return nil, err
	}
	return s, nil
}

func (m *Memory) attachStream(from source.Position) (*memoryStream, error) {
	number, err := parseMemoryPosition(from)
	if err != nil {
		return nil, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !m.slotExists:
		return nil, source.WrapInLostError(&kafkasync.Fault{Class: kafkasync.Stop, What: "the slot does not exist"})
	case m.stream != nil:
		return nil, &kafkasync.Fault{Class: kafkasync.Wait, What: "the slot is in use"}
	case number < m.confirmed || number > len(m.log):
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("position %d is not in the log, which holds %d to %d", number, m.confirmed, len(m.log)),
			Risk:  "every change between",
		}
	}

	m.confirmed = number
	m.stream = &memoryStream{m: m, done: number}
	return m.stream, nil
}

// wakeStreams wakes the streams that wait for a change. The caller holds m.mu.
func (m *Memory) wakeStreams() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func formatMemoryPosition(number int) source.Position {
	return source.Position("memory:" + strconv.Itoa(number))
}

func parseMemoryPosition(p source.Position) (int, error) {
	text, ok := strings.CutPrefix(string(p), "memory:")
	number, err := strconv.Atoi(text)
	if !ok || err != nil || number < 0 {
		return 0, fmt.Errorf("position %q: want memory:N", p)
	}
	return number, nil
}
