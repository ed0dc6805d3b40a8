package setup

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// bookkeepingTable matches the tables in which frameworks record their migrations, jobs and caches.
// It omits names that an application could have chosen for its own data, such as "migrations" or
// "jobs": a needless topic costs less than a missing one.
var bookkeepingTable = regexp.MustCompile(`(?i)^(` + strings.Join([]string{
	// Migrations.
	`schema_migrations|ar_internal_metadata`,
	`django_migrations|alembic_version`,
	`flyway_schema_history|databasechangelog(lock)?|__efmigrationshistory`,
	`_prisma_migrations|__drizzle_migrations|knex_migrations(_lock)?|sequelizemeta|typeorm_metadata|pgmigrations`,
	`goose_db_version|gorp_migrations|atlas_schema_revisions`,
	`doctrine_migration_versions|phinxlog`,
	`__diesel_schema_migrations|_sqlx_migrations`,

	// Job queues and caches.
	`solid_(queue|cache|cable)_\w+|good_jobs|good_job_\w+|delayed_jobs`,
	`django_celery_(beat|results)_\w+`,
	`oban_(jobs|peers)|river_(job|leader|queue|migration)`,
}, "|") + `)$`)

func isBookkeeping(table string) bool {
	_, name := source.SplitName(table)
	return bookkeepingTable.MatchString(name)
}
