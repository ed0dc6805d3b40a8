package main

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestRunEphemeral_RequiresEmbeddedBroker(t *testing.T) {
	if _, err := newEphemeralDir(&config.Config{}); err == nil || !strings.Contains(err.Error(), "kafka: embedded") {
		t.Errorf("got %v, want the fix kafka: embedded", err)
	}
}

func TestEphemeralSlotName_DependsOnDatabaseButNotOnAddress(t *testing.T) {
	slot := func(url string) string {
		return ephemeralSlotName(&config.Pipeline{Postgres: postgres.Config{URL: url, Slot: "kafkasync_shop"}})
	}
	first := slot("postgres://a@localhost/test_1")
	again := slot("postgres://b@127.0.0.1/test_1")
	second := slot("postgres://a@localhost/test_2")

	if first != again || first == second {
		t.Errorf("got the slots %s, %s and %s, want one for each database", first, again, second)
	}
}
