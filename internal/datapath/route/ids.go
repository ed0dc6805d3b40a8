package route

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// NamedRows are the rows of a table that an operator has named by their ids.
type NamedRows struct {
	Where string // selects those that exist
	// Missing holds the messages for all of them, to be sent for those that do not exist. Their
	// payloads have only the key's columns, like that of a delete.
	Missing []kafkasync.Message
}

// NameRows parses ids: the values of the key's columns, as a message key without key_format has
// them. sample is any row of the table, and supplies the columns' types. An invalid id is a Fault.
func (r *Router) NameRows(sample *source.Change, ids []string) (NamedRows, error) {
	var buf Buffer
	l, err := buf.messageLayoutFor(r, sample.Table)
	if err != nil {
		return NamedRows{}, err
	}

	var named NamedRows
	var conditions []string
	for _, id := range ids {
		row, err := l.rowWithID(sample, id)
		if err != nil {
			return NamedRows{}, l.invalidIDFault(id, err)
		}
		conditions = append(conditions, l.keyCondition(row))

		gone := source.Change{Table: sample.Table, Op: kafkasync.Deleted, Old: row, Committed: sample.Committed}
		if named.Missing, err = l.appendDelete(named.Missing, &buf, &gone); err != nil {
			return NamedRows{}, err
		}
	}

	// No delete has just happened, and a consumer may count those.
	for i := range named.Missing {
		named.Missing[i].Op = kafkasync.Refreshed
	}
	named.Where = strings.Join(conditions, " OR ")
	return named, nil
}

var dashedUUID = regexp.MustCompile(`^([0-9a-f]{8})-([0-9a-f]{4})-([0-9a-f]{4})-([0-9a-f]{4})-([0-9a-f]{12})$`)

// rowWithID returns a row that has only the key's columns.
func (l *tableMessageLayout) rowWithID(sample *source.Change, id string) ([]source.Value, error) {
	var batch source.Batch
	texts, err := l.router.ParseKey(&batch, id, slices.Repeat([]source.Kind{source.Text}, len(l.key)))
	if err != nil {
		return nil, err
	}

	row := slices.Repeat([]source.Value{{Kind: source.Absent}}, len(sample.New))
	for i, column := range l.key {
		text, kind := string(texts[i].Bytes), sample.New[column].Kind
		if kind == source.Binary { // consumer.Verify writes 16 bytes as a UUID
			text = dashedUUID.ReplaceAllString(text, "$1$2$3$4$5")
		}

		if row[column], err = l.router.parseKeyColumn(&batch, text, kind); err != nil {
			return nil, err
		}
		if !fitsKind(text, kind, l.enc.MySQL) {
			return nil, errors.New("the number is out of range")
		}
	}
	return row, nil
}

// fitsKind reports false for an integer that no column of its kind can hold. The database would
// accept it in a condition, but consumers could not decode its message.
func fitsKind(text string, kind source.Kind, mayBeUnsigned bool) bool {
	bits := map[source.Kind]int{source.Int: 32, source.BigInt: 64}[kind]
	if bits == 0 {
		return true
	}

	_, signedErr := strconv.ParseInt(text, 10, bits)
	_, unsignedErr := strconv.ParseUint(text, 10, bits)
	return signedErr == nil || mayBeUnsigned && unsignedErr == nil
}

// keyCondition returns the SQL that selects the row with the same key.
func (l *tableMessageLayout) keyCondition(row []source.Value) string {
	dialect := whereTemplate{mySQL: l.enc.MySQL}
	equalities := slicesx.Map(l.key, func(column int) string {
		return dialect.quoteColumn(l.table.Columns[column]) + " = " + dialect.sqlLiteral(&row[column])
	})
	return "(" + strings.Join(equalities, " AND ") + ")"
}

func (l *tableMessageLayout) invalidIDFault(id string, err error) error {
	columns := quote.Names(slicesx.Map(l.key, func(column int) string { return l.table.Columns[column] }))
	fix := "give the value of the column " + columns + " as a message has it, without quotes"
	if len(l.key) > 1 {
		fix = "give a JSON array without spaces, with the values of the columns " + columns
	}
	return &kafkasync.Fault{Class: kafkasync.Stop, What: fmt.Sprintf("%.100q is not an id of %s", id, l.table.Name), Err: err, Fix: fix}
}
