package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The user has the manual's privileges, and the config file has no key for cascades.
func TestCascades_ConsumerEndsEqualByDefault(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for name, c := range map[string]struct {
		flavour  string
		settings map[string]string
		account  string
		advice   string // in the status; "" if the cascade is followed
	}{
		"mariadb":            {flavour: "mariadb"},
		"mysql":              {flavour: "mysql", settings: map[string]string{"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}},
		"no GTIDs":           {flavour: "mysql", settings: map[string]string{"gtid_mode": "OFF"}, advice: "gtid_mode"},
		"minimal row images": {flavour: "mariadb", settings: map[string]string{"binlog_row_image": "MINIMAL"}, advice: "binlog_row_image"},
		"three connections":  {flavour: "mariadb", account: "WITH MAX_USER_CONNECTIONS 3", advice: "MAX_USER_CONNECTIONS"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.flavour == "mysql" {
				c.settings["loose_innodb_native_foreign_keys"] = "ON"
			}
			db := newMigratedMySQL(t, c.flavour, startDedicatedMySQL(t, c.flavour, c.settings))
			wantCascadeRepaired(t, db, c.account, c.advice)
		})
	}
}

func wantCascadeRepaired(t *testing.T, db *migratedDB, account, advice string) {
	session := db.connect()
	run := func(sql string) {
		_, err := session(sql)
		must(t, err)
	}

	run("CREATE TABLE users (id int PRIMARY KEY); " +
		"CREATE TABLE posts (id int PRIMARY KEY, user_id int, FOREIGN KEY (user_id) REFERENCES users (id) ON DELETE CASCADE); " +
		"INSERT INTO users VALUES (1), (2); INSERT INTO posts VALUES (11, 1), (12, 1), (13, 1), (21, 2)")
	if account != "" {
		run("ALTER USER " + db.name + " " + account)
	}

	topic := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()
	sandbox := newSandbox(t, hurriedBuild, kafkaSection(brokers, 1),
		fmt.Sprintf("- name: %s\n  source: {%s: {url: %q}}\n  tables: [{match: %s.posts, topic: %s}]", db.name, db.flavour, db.url, db.schema, topic))
	sandbox.start(t).awaitState(t, "streaming")

	posts := newTableCopy("SELECT concat(id), concat(user_id) FROM posts")
	startCopying(t, consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic}, db.connect(),
		map[string]*tableCopy{db.schema + ".posts": posts})

	awaitEqual := func(resends int) {
		t.Helper()
		eventually(t, settleLimit, func() string {
			rows, err := posts.read(session)
			must(t, err)

			if diff := posts.diff(rows); diff != "" || posts.resends() != resends {
				return fmt.Sprintf("got %d resends and the difference %q, want %d and none", posts.resends(), diff, resends)
			}
			return ""
		})
	}
	awaitEqual(1)

	// Most rows go, and yet no operator is asked.
	run("DELETE FROM users WHERE id = 1")
	if advice == "" {
		awaitEqual(1)
	} else {
		awaitEqual(2)
	}

	p, err := sandbox.pipeline(t.Context())
	must(t, err)
	if notes := strings.Join(p.Notes, "\n"); len(p.Warnings) > 0 || !strings.Contains(notes, advice) {
		t.Errorf("got the warnings %v and the notes %q, want none and %q", p.Warnings, notes, advice)
	}
}
