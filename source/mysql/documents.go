package mysql

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/source"
)

type loader struct{}

// NewLoader returns a loader of documents; it does not connect.
func (s *Source) NewLoader(func() source.Position) source.Loader { return loader{} }

func (l loader) Documents(source.Query) source.Documents { return l }

func (loader) Close(context.Context) {}

func (loader) Await(context.Context, []source.Commit) error { return errors.ErrUnsupported }

func (loader) Load(context.Context, []string, func(int, []source.Field, error) error) error {
	return errors.ErrUnsupported
}

func (loader) Keys(context.Context, string, int) (keys []string, next string, err error) {
	return nil, "", errors.ErrUnsupported
}
