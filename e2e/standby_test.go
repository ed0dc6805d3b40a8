package e2e_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// syncPrimary is a server whose commits wait for a standby.
type syncPrimary struct {
	db       *migratedDB
	pipeline func(rules string) string
	// setStandby stops or starts the standby.
	setStandby func(isUp bool)
}

func newSyncPostgres(t *testing.T) syncPrimary {
	db := newMigratedPostgres(t, startDedicatedPostgres(t, ""))
	return syncPrimary{
		db:       db,
		pipeline: func(rules string) string { return pipelineText(db.name, db.url, rules) },
		setStandby: func(isUp bool) {
			names := map[bool]string{false: "away"}[isUp]
			execute(t, db.adminURL, "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'", "SELECT pg_reload_conf()")
			sleep(t, 3*time.Second) // no server shows that the node has seen the setting
		},
	}
}

func newSyncMySQL(t *testing.T, flavour string) syncPrimary {
	primary := startDedicatedMySQL(t, flavour, nil)
	replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
	must(t, err)
	t.Cleanup(func() { noError(t, replica.Close()) })
	must(t, primary.SetSemiSync(t.Context(), true))

	db := newMigratedMySQL(t, flavour, primary)
	return syncPrimary{
		db:       db,
		pipeline: func(rules string) string { return mysqlPipelineAt(db.name, flavour, db.url, rules) },
		setStandby: func(isUp bool) {
			verb := map[bool]string{true: "START", false: "STOP"}[isUp]
			noun := map[string]string{"mysql": "REPLICA", "mariadb": "SLAVE"}[flavour]
			executeMySQL(t, replica, "", verb+" "+noun+" IO_THREAD")
		},
	}
}

func TestStandbyOutage_CommitIsPublishedAgainOnceVisible(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	for _, flavour := range migratedFlavours {
		t.Run(flavour, func(t *testing.T) {
			var server syncPrimary
			if flavour == "postgres" {
				server = newSyncPostgres(t)
			} else {
				server = newSyncMySQL(t, flavour)
			}
			session := server.db.connect()
			_, err := session("CREATE TABLE items (id int PRIMARY KEY)")
			must(t, err)

			brokers, topic := devtest.Kafka(t).Brokers(), devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %s.items, topic: %s, delay: 5s}", server.db.schema, topic)
			n := newSandbox(t, raceBuild, kafkaSection(brokers, 1), server.pipeline(rules)).start(t)
			n.awaitState(t, "streaming")

			server.setStandby(false)
			committed := make(chan error, 1)
			go func() {
				_, err := session("INSERT INTO items VALUES (1)")
				committed <- err
			}()
			awaitDelays(t, brokers, topic, 0, 5*time.Second)

			server.setStandby(true)
			must(t, <-committed)
			awaitDelays(t, brokers, topic, 0, 5*time.Second, 0, 5*time.Second)
		})
	}
}

// awaitDelays waits until a topic has one message for each delay that has passed, in that order.
func awaitDelays(t *testing.T, brokers, topic string, want ...time.Duration) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		var got []time.Duration
		readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) { got = append(got, parseRecord(t, r).Delayed) })

		if !slices.Equal(got, want) {
			return fmt.Sprintf("got messages that are delayed by %v, want %v", got, want)
		}
		return ""
	})
}
