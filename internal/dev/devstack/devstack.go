// Package devstack runs real servers on this machine for tests, the demo,
// benchmarks and manual use: PostgreSQL with its standbys, PgBouncer, MySQL and
// MariaDB with their replicas, Apache Kafka, OpenSearch and Redis. They are child
// processes on free loopback ports, each in its own directory.
//
// A function that starts a server returns once the server responds. If the server does not start,
// the error shows the end of its log. No server and no temporary directory outlives the process
// that started it, even if that process dies by kill -9: then a guard process cleans up.
//
// The package never touches a server that it did not start, and its servers listen
// only on 127.0.0.1.
package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"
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
	ComponentMySQL    Component = "mysql"
	ComponentMariaDB  Component = "mariadb" // version 10.11 from Debian 12, unpacked like MySQL
	ComponentIPRoute  Component = "iproute" // ip and ss
	ComponentNftables Component = "nftables"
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
)

// installer detects and installs a component.
type installer struct {
	installed func() bool
	install   func(ctx context.Context, log io.Writer) error
}

func installers() map[Component]installer {
	all := map[Component]installer{
		ComponentPostgres:       {isPostgresInstalled, installPostgres},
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
		ComponentRsync:          aptInstaller("rsync", "rsync"),
		ComponentSystemd:        aptInstaller("systemd-analyze", "systemd"),
		ComponentPerconaToolkit: aptInstaller("pt-online-schema-change", "percona-toolkit"),
		ComponentPgBouncer:      aptServerInstaller(pgBouncerInstalled, "pgbouncer"),
		ComponentRedis:          aptServerInstaller(func() bool { return isOnPath("redis-server") }, "redis-server"),
	}
	all[ComponentSecureOpenSearch] = installer{secureOpenSearchEngine().installed, secureOpenSearchEngine().install}
	for _, r := range postgresReleases() {
		all[PostgresComponent(r.version)] = installer{r.isInstalled, r.install}
	}
	for version := range elasticsearchReleases() {
		all[ElasticsearchComponent(version)] = installer{elasticsearchEngine(version).installed, elasticsearchEngine(version).install}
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

// createDirAtomically creates dir so that it appears only once it is complete. build must create
// the directory staged, which is then renamed to dir; work is a scratch directory.
func createDirAtomically(dir string, build func(work, staged string) error) (err error) {
	work, err := os.MkdirTemp(filepath.Dir(dir), filepath.Base(dir)+"-")
	if err != nil {
		return fmt.Errorf("creating a folder for the download: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	staged := filepath.Join(work, "whole")
	if err := build(work, staged); err != nil {
		return err
	}
	// ErrExist means that another process created dir first.
	if err := os.Rename(staged, dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("moving the folder into place: %w", err)
	}
	return nil
}

// cacheDir returns the directory for downloads, which all checkouts share.
func cacheDir() (string, error) {
	base, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("finding the cache folder: %w", err)
	}
	dir := filepath.Join(base, "kafkasync")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("creating the cache folder: %w", err)
	}
	return dir, nil
}

// lockFile waits until it holds the exclusive lock on path. The kernel releases the
// lock if the process dies.
func lockFile(ctx context.Context, path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, fmt.Errorf("opening the lock: %w", err)
	}
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			// closing releases the lock; its error does not matter, since nothing was written
			return func() { _ = f.Close() }, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), f.Close())
		}
		if err := sleep(ctx, 100*time.Millisecond); err != nil {
			return nil, errors.Join(fmt.Errorf("waiting for another process to free %s: %w", path, err), f.Close())
		}
	}
}

// sleep waits for d. If ctx ends earlier, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}
