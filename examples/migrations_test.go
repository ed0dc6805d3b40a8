package examples_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// These tests run the frameworks' own migrations beside a pipeline. They change defaults,
// nullability, lengths and indexes, which no consumer needs a resend for.

// fillShop inserts rows into the tables of a shop.
func fillShop(db *applicationDB, categories, products, variants string) {
	db.exec("INSERT INTO " + categories + " (id, name) VALUES (1, 'kitchen')")
	db.exec("INSERT INTO " + products + " (id, category_id, name) VALUES (1, 1, 'teapot'), (2, 1, 'cup')")
	db.exec("INSERT INTO " + variants + " (id, product_id, name) VALUES (1, 1, 'blue')")
}

func onEachDatabase(t *testing.T, test func(t *testing.T, flavour string)) {
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) { test(t, flavour) })
	}
}

func TestRailsShop_EverydayMigrationsResendNothing(t *testing.T) {
	tier.Set(t, tier.Examples)
	devtest.InstallComponents(t, devstack.ComponentRuby)

	onEachDatabase(t, func(t *testing.T, flavour string) {
		p := newProject(t, "rails-shop")
		p.addMigrations(t, "db/migrate", "20270101000000_add_details.rb", "20270102000000_change_details.rb")

		db := newApplicationDB(t, flavour)
		p.env = append(p.env, "RAILS_ENV=development", "RUBYOPT=-W0", "DATABASE_URL="+db.railsURL)

		versions := []string{"20261201000000", "20270101000000", "20270102000000"}
		if flavour != "postgres" {
			versions = versions[1:] // that migration needs tsvector
			p.addFile(t, "Gemfile", append(readFile(t, "rails-shop/Gemfile"), "gem \"mysql2\"\n"...))
		}

		migrate := func(version string) { p.run(t, "bin/rails", "db:migrate:up", "VERSION="+version) }
		migrate("20261101000000")
		fillShop(db, "categories", "products", "variants")

		pipeline := startWatchedPipeline(t, p, db)
		for _, version := range versions {
			migrate(version)
			pipeline.requireNoResend(t, "the migration "+version)
		}
	})
}

func TestDjangoShop_EverydayMigrationsResendNothing(t *testing.T) {
	tier.Set(t, tier.Examples)

	requirements := slices.Concat(readFile(t, "django-shop/requirements.txt"), []byte("PyMySQL==1.2.4\n"))
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-django-mysql", requirements)
	if err != nil {
		t.Fatal(err)
	}

	onEachDatabase(t, func(t *testing.T, flavour string) {
		p := newProject(t, "django-shop")
		p.addMigrations(t, "shop/migrations", "0002_add_details.py", "0003_change_details.py")

		db := newApplicationDB(t, flavour)
		p.env = append(p.env, db.env...)

		if flavour != "postgres" {
			p.addMigrations(t, "shop", "mysql_settings.py")
			p.env = append(p.env, "DJANGO_SETTINGS_MODULE=shop.mysql_settings")
		}

		p.run(t, python, "manage.py", "migrate", "shop", "0001")
		fillShop(db, "shop_category", "shop_product", "shop_variant")

		pipeline := startWatchedPipeline(t, p, db)
		for _, version := range []string{"0002", "0003"} {
			p.run(t, python, "manage.py", "migrate", "shop", version)
			pipeline.requireNoResend(t, "the migration "+version)
		}
	})
}

// The migrations are those that Wagtail, Django and taggit ship, and then the blog's own.
func TestWagtailBlog_UpgradeOfWagtailResendsNothing(t *testing.T) {
	tier.Set(t, tier.Examples)

	requirements := readFile(t, "wagtail-blog/requirements.txt")
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-wagtail", requirements)
	if err != nil {
		t.Fatal(err)
	}

	p := newProject(t, "wagtail-blog")
	db := newApplicationDB(t, "postgres")
	p.env = append(append(p.env, db.env...), "STORE_TOKEN=unused")

	// Until then, Wagtail converted text to JSON and renamed a table, which do need a resend.
	p.run(t, python, "manage.py", "migrate", "wagtailcore", "0070")
	p.run(t, python, "manage.py", "migrate", "taggit", "0001")

	// An empty table is never resent. The migrations have created pages, groups and permissions.
	db.exec("INSERT INTO taggit_tag (name, slug) VALUES ('Tea', 'tea')")
	db.exec(`INSERT INTO auth_user (password, last_login, is_superuser, username, first_name, last_name, email,
			is_staff, is_active, date_joined)
		VALUES ('', now(), false, 'editor', '', '', '', false, true, now())`)

	pipeline := startWatchedPipeline(t, p, db)
	p.run(t, python, "manage.py", "migrate")
	pipeline.requireNoResend(t, "the migrations")
}

// addMigrations copies files from testdata/migrations into a directory of the project.
func (p *project) addMigrations(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		p.addFile(t, filepath.Join(dir, name), readFile(t, "testdata/migrations/"+name))
	}
}

func (p *project) addFile(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(p.dir, path), text, 0o600); err != nil {
		t.Fatal(err)
	}
}
