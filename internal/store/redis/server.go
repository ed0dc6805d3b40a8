package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/store"
)

// Server is a Redis for a target of another package. It has the same settings, limits and errors as this one.
type Server struct {
	*goredis.Client

	target *target
}

// NewServer connects to nothing. cfg.Prefix begins all keys that the caller uses.
func NewServer(cfg Config) (*Server, error) {
	made, err := New(cfg)
	if err != nil {
		return nil, err
	}
	t := made.Writer.(*target)
	return &Server{t.client, t}, nil
}

// Try returns an error if Redis does not answer, refuses to write, or may drop what it was given.
func (s *Server) Try(ctx context.Context) error { return s.target.Try(ctx, store.Document{}) }

// Explain completes an error of the client for an operator; doing stands before "Redis at HOST". It returns nil for nil.
func (s *Server) Explain(doing string, err error) error { return s.target.explain(doing, err) }
