package documents_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestLoad_RefusesTimeZoneThatServerLacks(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db database) {
		inZone := func(zone string) string {
			return "SELECT id FROM posts WHERE publish_at <= " +
				fmt.Sprintf(db.either("now() AT TIME ZONE '%s'", "CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', '%s')"), zone)
		}
		db.run(t, "CREATE TABLE posts (id int PRIMARY KEY, publish_at timestamp NULL)", "INSERT INTO posts VALUES (1, '2020-01-01')",
			"CREATE VIEW due AS "+inZone("Europe/Atlantis"), "CREATE VIEW outer_due AS SELECT id FROM due")

		checkDocuments(t, db.documents(t, "posts", inZone("+01:00")), "1", `{"id":1}`)

		for _, sql := range []string{inZone("Europe/Atlantis"), "SELECT id FROM outer_due"} {
			var rejection error // Postgres fails by itself, when it runs the query
			err := db.documents(t, "posts", sql).Load(t.Context(), []string{"1"}, func(_ int, _ []source.Field, why error) error {
				rejection = why
				return nil
			})

			if got := fmt.Sprint(errors.Join(err, rejection)); !strings.Contains(got, "Europe/Atlantis") {
				t.Errorf("%s: got %s, want an error that names the zone", sql, got)
			}
		}
	})
}
