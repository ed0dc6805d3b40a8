package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Server is a handle to a Redis server, for other packages that write to Redis, such as redstream.
// It gives them this package's connection settings, timeouts and error messages.
type Server struct {
	*goredis.Client

	keyspace *keyspace
}

// NewServer returns a Server without connecting. All keys that the caller uses must begin with
// cfg.Prefix.
func NewServer(cfg Config) (*Server, error) {
	made, err := New(cfg)
	if err != nil {
		return nil, err
	}
	t := made.Writer.(*keyspace)
	return &Server{t.client, t}, nil
}

// Reconnect makes later commands use new connections.
func (s *Server) Reconnect() { s.keyspace.Reconnect() }

// CheckUsable returns an error if Redis is unreachable, rejects writes, or may evict keys.
func (s *Server) CheckUsable(ctx context.Context) error {
	return s.keyspace.TryWrite(ctx, target.Document{})
}

// CheckSettings is CheckUsable without the test write.
func (s *Server) CheckSettings(ctx context.Context) error {
	_, err := s.keyspace.checkSettings(ctx)
	return err
}

// WrapWithRemedy wraps a client error with a suggested remedy for the operator. doing is the
// operation, and precedes "Redis at HOST" in the message. WrapWithRemedy returns nil for nil.
func (s *Server) WrapWithRemedy(doing string, err error) error {
	return s.keyspace.wrapWithRemedy(doing, err)
}
