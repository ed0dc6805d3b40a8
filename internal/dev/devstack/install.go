package devstack

import (
	"context"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
)

// Component is a server or tool that Install can install.
type Component string

// The components.
const (
	// ComponentPostgres is Debian's package, or the programs on the PATH. For other versions, see
	// PostgresComponent.
	ComponentPostgres  Component = "postgresql"
	ComponentKafka     Component = "kafka"     // Apache Kafka's jars, and a Java runtime
	ComponentKcat      Component = "kcat"      // a command-line client for Kafka
	ComponentPgBouncer Component = "pgbouncer" // the connection pooler

	// ComponentMySQL is Debian's newest MySQL, unpacked into the cache directory.
	ComponentMySQL   Component = "mysql"
	ComponentMariaDB Component = "mariadb" // version 10.11 from Debian 12, unpacked like MySQL

	ComponentIPRoute  Component = "iproute" // ip and ss
	ComponentNftables Component = "nftables"
	ComponentMusl     Component = "musl"    // a compiler for Alpine's C library
	ComponentRsync    Component = "rsync"   // for Galera's state transfer
	ComponentSystemd  Component = "systemd" // for systemd-analyze; no service is started
	ComponentRedis    Component = "redis"   // Debian's package of the server
	// ComponentRuby includes Rails, Puma, the ActiveRecord drivers and the C library of the rdkafka
	// gem.
	ComponentRuby Component = "ruby"

	// ComponentOpenSearch comes from Maven Central. For Elasticsearch, see ElasticsearchComponent.
	ComponentOpenSearch Component = "opensearch"
	ComponentRegistry   Component = "registry" // Apicurio, a schema registry, from Maven
	// ComponentSecureOpenSearch is OpenSearch with its security plugin: see StartSecureSearch.
	ComponentSecureOpenSearch Component = "opensearch-security"

	ComponentPrometheus Component = "prometheus" // the server and promtool: see PrometheusProgramPath
	// ComponentDebezium is Debezium's connectors, and Kafka Connect to run them: see
	// DebeziumJarsDir.
	ComponentDebezium Component = "debezium"

	ComponentPerconaToolkit Component = "percona-toolkit" // for pt-online-schema-change
	// ComponentPostgresTools is pg_partman and pg_repack, for an installed ComponentPostgres.
	ComponentPostgresTools Component = "postgresql-tools"

	ComponentDebootstrap Component = "debootstrap" // see InstallDebianRoot
	ComponentNspawn      Component = "nspawn"      // systemd-nspawn, which boots such a root
	ComponentBuildah     Component = "buildah"     // builds images without a daemon
)

// installer detects and installs a component.
type installer struct {
	installed func() bool
	install   func(ctx context.Context, log io.Writer) error
}

func installers() map[Component]installer {
	all := map[Component]installer{
		ComponentPostgres:       {isPostgresInstalled, installPostgres},
		ComponentPostgresTools:  {postgresToolsInstalled, installPostgresTools},
		ComponentKafka:          {kafkaInstalled, installKafka},
		ComponentDebezium:       {debeziumInstalled, installDebezium},
		ComponentMySQL:          {flavourMySQL().installed, flavourMySQL().install},
		ComponentMariaDB:        {flavourMariaDB().installed, flavourMariaDB().install},
		ComponentPrometheus:     {prometheusInstalled, installPrometheus},
		ComponentRuby:           {rubyInstalled, installRuby},
		ComponentOpenSearch:     {openSearchEngine().installed, openSearchEngine().install},
		ComponentRegistry:       {isRegistryInstalled, installRegistry},
		ComponentKcat:           aptInstaller("kcat", "kcat"),
		ComponentIPRoute:        aptInstaller("ip", "iproute2"),
		ComponentNftables:       aptInstaller("nft", "nftables"),
		ComponentMusl:           aptInstaller("musl-gcc", "musl-tools"),
		ComponentRsync:          aptInstaller("rsync", "rsync"),
		ComponentSystemd:        aptInstaller("systemd-analyze", "systemd"),
		ComponentPerconaToolkit: aptInstaller("pt-online-schema-change", "percona-toolkit"),
		ComponentDebootstrap:    aptInstaller("debootstrap", "debootstrap"),
		ComponentNspawn:         aptInstaller("systemd-nspawn", "systemd-container"),
		ComponentBuildah:        aptInstaller("buildah", "buildah"),
		ComponentPgBouncer:      aptServerInstaller(pgBouncerInstalled, "pgbouncer"),
		ComponentRedis:          aptServerInstaller(func() bool { return isOnPath("redis-server") }, "redis-server"),
	}

	all[ComponentSecureOpenSearch] = installer{secureOpenSearchEngine().installed, secureOpenSearchEngine().install}
	for _, r := range postgresReleases() {
		all[PostgresComponent(r.version)] = installer{r.isInstalled, r.install}
	}
	for version := range elasticsearchReleases() {
		e := elasticsearchEngine(version)
		all[ElasticsearchComponent(version)] = installer{e.installed, e.install}
	}
	return all
}

// Install installs the components that are missing on this machine. It never prompts, and writes
// one line to log for each installation. Concurrent processes wait for each other.
func Install(ctx context.Context, log io.Writer, what ...Component) error {
	all := installers()
	for _, c := range what {
		how, known := all[c]
		if !known {
			return fmt.Errorf("installing %s: unknown component, want one of %s", c, slices.Sorted(maps.Keys(all)))
		}

		if err := installOnce(ctx, how.installed, func() error { return how.install(ctx, log) }); err != nil {
			return fmt.Errorf("installing %s: %w", c, err)
		}
	}
	return nil
}

// Installed reports whether this machine has a component.
func Installed(what Component) bool {
	how, known := installers()[what]
	return known && how.installed()
}

// installOnce calls install unless installed reports true. Concurrent processes wait for each
// other.
func installOnce(ctx context.Context, installed func() bool, install func() error) error {
	if installed() {
		return nil
	}

	cache, err := cacheDir()
	if err != nil {
		return err
	}
	unlock, err := lockFile(ctx, filepath.Join(cache, "install.lock"))
	if err != nil {
		return err
	}
	defer unlock()

	if installed() { // another process installed it while we waited for the lock
		return nil
	}
	return install()
}

// logInstalling logs what is being installed, and ignores write errors.
func logInstalling(log io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(log, "installing "+format+"\n", args...)
}
