package documents

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// OverriddenSetting is a session setting, such as the time zone, whose value on the Loader's
// connections differs from the default for ordinary clients.
type OverriddenSetting struct {
	Name, Value, Default string
	IsTimeZone           bool
	// Trials are extra values of the setting, for testing whether it changes the query's result.
	// Trying only Default could miss an effect, because the test loads only a few rows. For
	// example, a time zone changes a date only near midnight.
	Trials []string
	// Formats lists the column types that the server prints differently under this setting, such as
	// dates under DateStyle. A difference in printing alone does not count as a changed result,
	// because documents have their own format for these types.
	Formats []source.BaseType
	Fix     string
}

func (l *Loader[C]) overriddenSettings(ctx context.Context) ([]OverriddenSetting, error) {
	return Ask(ctx, l, func(ctx context.Context, c C) ([]OverriddenSetting, error) { return c.OverriddenSettings(ctx) })
}

// DefaultTimeZone implements source.Loader.
func (l *Loader[C]) DefaultTimeZone(ctx context.Context) (string, error) {
	overrides, err := l.overriddenSettings(ctx)
	if at := slices.IndexFunc(overrides, func(o OverriddenSetting) bool { return o.IsTimeZone }); at >= 0 {
		return overrides[at].Default, nil
	}
	return "", err
}

// DiffSessionFromDefaults implements source.Loader. It runs the query with each value of a session
// setting and compares the results, so it also detects effects inside views and functions.
func (l *Loader[C]) DiffSessionFromDefaults(ctx context.Context, q source.Query, keys []string) ([]source.SessionDifference, error) {
	d := &documents[C]{Loader: l, query: q}
	overrides, err := l.overriddenSettings(ctx)
	if err != nil {
		return nil, err
	}

	all := make([]source.SessionDifference, len(overrides))
	for i, o := range overrides {
		all[i] = source.SessionDifference{Setting: o.Name, Value: o.Value, Default: o.Default, IsTimeZone: o.IsTimeZone, Fix: o.Fix}
		for _, value := range append([]string{o.Default}, o.Trials...) {
			err := l.withPooledConn(ctx, func(ctx context.Context, k *pooledConn[C]) (err error) {
				all[i].Effect, err = d.describeEffectOfSetting(ctx, k, &o, value, keys)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("running the query with %s = %s: %w", o.Name, value, err)
			}
			if all[i].Effect != "" {
				break
			}
		}
	}

	return all, nil
}

// documentTexts holds the values of each key's document as text, or nil for a key without a
// document.
type documentTexts [][]string

// describeEffectOfSetting temporarily changes a session setting, and describes how the documents
// change as a result. If it fails, the connection is closed, so that no later load runs with the
// changed setting.
func (d *documents[C]) describeEffectOfSetting(ctx context.Context, k *pooledConn[C], o *OverriddenSetting, value string, keys []string) (string, error) {
	before, columns, err := d.loadDocumentsAsText(ctx, k, keys)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(columns, func(c source.ResultColumn) bool { return c.Key && slices.Contains(o.Formats, c.Type) }) {
		return "", nil // rows are matched by the text of their key, so none would match
	}

	if err := k.conn.Set(ctx, o.Name, value); err != nil {
		return "", err
	}

	trial, _, failed := d.loadDocumentsAsText(ctx, k, keys)
	if err := k.conn.Set(ctx, o.Name, o.Value); err != nil {
		return "", errors.Join(failed, err)
	}

	after, _, err := d.loadDocumentsAsText(ctx, k, keys)
	queryErr, isQueryErr := errors.AsType[*source.QueryError](failed)
	switch {
	case err != nil:
		return "", err
	case isQueryErr:
		return "the query fails: " + queryErr.Error(), nil
	case errors.As(failed, new(*RowError)): // the decoders may not support the trial's format
		return "", nil
	case failed != nil:
		return "", failed
	}

	for n, key := range keys {
		if !slices.Equal(before[n], after[n]) { // the row changed in the meantime
			continue
		}
		if (before[n] == nil) != (trial[n] == nil) {
			return "the setting changes whether the query returns the row " + key, nil
		}
		for i := range min(len(columns), len(before[n]), len(trial[n])) {
			if !o.equalIgnoringOutputFormat(columns[i].Type, before[n][i], trial[n][i]) {
				return fmt.Sprintf("the setting changes the field %q of the document %s", columns[i].Name, key), nil
			}
		}
	}

	return "", nil
}

// loadDocumentsAsText loads the documents of the given keys under the connection's current session
// settings, and returns their fields as text. It discards the cached prepared statement first,
// because settings such as the time zone also affect how a statement is parsed.
func (d *documents[C]) loadDocumentsAsText(ctx context.Context, k *pooledConn[C], keys []string) (documentTexts, []source.ResultColumn, error) {
	statement, err := k.freshStatement(ctx, d.query)
	if err != nil {
		return nil, nil, err
	}

	docs := make(documentTexts, len(keys))
	l := &load[C]{documents: d, keys: keys, each: func(n int, fields []source.Field, _ error) error {
		docs[n] = nil
		for _, f := range fields {
			text := "null"
			if f.Value.Kind != source.Null {
				text = "=" + string(f.Value.Bytes)
			}
			docs[n] = append(docs[n], text)
		}
		return nil
	}}

	return docs, statement.Columns(), l.runStatement(ctx, k, 0, len(keys))
}

// equalIgnoringOutputFormat reports whether a field has the same value after the session setting
// was changed for a test. A mere change of output format is no difference. Timestamps are still
// compared, as instants, because a time zone can also change the value: date_trunc('day', ...)
// returns a different instant in each zone.
func (o *OverriddenSetting) equalIgnoringOutputFormat(t source.BaseType, before, after string) bool {
	if before == after || !slices.Contains(o.Formats, t) {
		return before == after
	}

	utc, err := time.Parse("="+time.RFC3339Nano, before)
	if err != nil || strings.HasSuffix(after, "Z") {
		return true
	}

	for _, offset := range []string{"-07", "-07:00"} {
		if local, err := time.Parse("=2006-01-02T15:04:05.999999"+offset, after); err == nil {
			return local.Equal(utc)
		}
	}

	return true
}
