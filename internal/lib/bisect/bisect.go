// Package bisect narrows the failure of a call down to the items that cause it.
package bisect

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// PanicError is a recovered panic.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprintf("panic: %v\n%s", e.Value, e.Stack) }

// IsPanic reports whether err is a recovered panic.
func IsPanic(err error) bool { return errors.As(err, new(*PanicError)) }

// Catch calls do, and returns its panic as a *PanicError.
func Catch(do func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{value, debug.Stack()}
		}
	}()
	return do()
}

// Run calls do with the items. If do panics or fails, and narrow accepts the error, Run repeats
// this for each half. An item that fails alone goes to reject. Any other error ends Run.
func Run[T any](items []T, do func([]T) error, narrow func(error) bool, reject func(T, error)) error {
	err := Catch(func() error { return do(items) })
	if err == nil || len(items) == 0 || !narrow(err) {
		return err
	}

	if len(items) == 1 {
		reject(items[0], err)
		return nil
	}

	half := len(items) / 2
	if err := Run(items[:half:half], do, narrow, reject); err != nil {
		return err
	}
	return Run(items[half:], do, narrow, reject)
}
