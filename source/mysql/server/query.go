package server

import (
	"context"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// Query runs a statement, and returns each row as a T. T is either one value, or a struct whose
// exported fields take the first columns in order. Further columns are ignored, because newer
// servers add some to SHOW statements.
//
// A value is a string, an int or a bool, and NULL is its zero value. 1, ON and YES are true.
func Query[T any](ctx context.Context, c *Session, operation, sql string) ([]T, error) {
	texts, err := c.QueryStrings(ctx, operation, sql)
	if err != nil {
		return nil, err
	}

	rows := make([]T, len(texts))
	for i, columns := range texts {
		if _, ok := scan(reflect.ValueOf(&rows[i]).Elem(), columns); !ok {
			return nil, fmt.Errorf("%s: the server returned too few columns", operation)
		}
	}
	return rows, nil
}

// scan fills v from the first of the columns, and returns the others.
func scan(v reflect.Value, columns []string) (rest []string, ok bool) {
	if len(columns) == 0 {
		return nil, false
	}

	switch text := columns[0]; v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			columns, ok = scan(field, columns)
		}
		return columns, ok
	case reflect.Bool:
		v.SetBool(text == "1" || text == "ON" || text == "YES")
	case reflect.Int, reflect.Int64:
		n, _ := strconv.ParseInt(text, 10, 64)
		v.SetInt(n)
	default:
		v.SetString(text)
	}
	return columns[1:], true
}

// QueryRow is Query for a statement that always returns one row.
func QueryRow[T any](ctx context.Context, c *Session, operation, sql string) (row T, err error) {
	rows, err := Query[T](ctx, c, operation, sql)
	if err != nil {
		return row, err
	}
	if len(rows) == 0 {
		return row, fmt.Errorf("%s: the server returned no row", operation)
	}
	return rows[0], nil
}

// QueryValue runs a statement that returns one value, and parses that value.
func QueryValue[T any](ctx context.Context, c *Session, operation, sql string, parse func(string) (T, error)) (value T, err error) {
	text, err := QueryRow[string](ctx, c, operation, sql)
	if err != nil {
		return value, err
	}

	value, err = parse(text)
	return value, Classify(err, operation)
}

// variable is a row of SHOW VARIABLES or SHOW STATUS.
type variable struct{ Name, Value string }

// QueryGlobals returns those of some global VARIABLES or STATUS values that the server has, by
// their names in lower case.
func (sess *Session) QueryGlobals(ctx context.Context, operation, kind string, names ...string) (map[string]string, error) {
	rows, err := Query[variable](ctx, sess, operation,
		"SHOW GLOBAL "+kind+" WHERE Variable_name IN ('"+strings.Join(names, "', '")+"')")

	values := make(map[string]string, len(rows))
	for _, row := range rows {
		values[strings.ToLower(row.Name)] = row.Value
	}
	return values, err
}
