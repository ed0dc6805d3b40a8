// Command invalidator evicts the old and the new slug and parent of a changed page from Redis.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/consumer"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Getenv("GROUP"))
	stop()
	if err != nil && !errors.Is(err, context.Canceled) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, name string) error {
	c, err := consumer.New(consumer.Config{
		Brokers: strings.Split(os.Getenv("KAFKA_BROKERS"), ","),
		Topics:  []string{os.Getenv("TOPIC")},
		Name:    name,
		Start:   consumer.Latest(),
	})
	if err != nil {
		return err
	}

	store := redis.NewClient(&redis.Options{Addr: os.Getenv("STORE")})
	return errors.Join(c.Run(ctx, invalidator(store)), store.Close())
}
