// Package devstack runs real servers on this machine for tests, the demo,
// benchmarks and manual use: PostgreSQL with its standbys, PgBouncer, MySQL and
// MariaDB with their replicas, Apache Kafka, OpenSearch and Redis. They are child
// processes on free loopback ports, each in its own directory.
//
// A function that starts a server returns once the server responds. If the server does not start, the error shows the end of its log.
// No server and no temporary directory outlives the process that started it, even if that process dies by kill -9: then a guard process
// cleans up.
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
	ComponentPostgres  Component = "postgresql" // Debian's package, or the programs on the PATH; other versions: PostgresVersion
	ComponentKafka     Component = "kafka"      // Apache Kafka's jars, and a Java runtime
	ComponentKcat      Component = "kcat"       // a command-line client for Kafka
	ComponentPgBouncer Component = "pgbouncer"  // the connection pooler
	ComponentMySQL     Component = "mysql"      // Debian's newest, unpacked into a folder of the cache
	ComponentMariaDB   Component = "mariadb"    // that of Debian 12 (10.11), unpacked in the same way
	ComponentSystemd   Component = "systemd"    // for systemd-analyze; no service is started
	ComponentRedis     Component = "redis"      // Debian's package of the server
	ComponentRuby      Component = "ruby"       // with Rails, Puma, the drivers of ActiveRecord, and the C library of the gem rdkafka

	ComponentOpenSearch Component = "opensearch" // the search engine, from conda-forge; in its place: ElasticsearchVersion
	ComponentRegistry   Component = "registry"   // Apicurio, a schema registry, from Maven

	ComponentPrometheus Component = "prometheus" // the server and promtool: see PrometheusProgram
	ComponentDebezium   Component = "debezium"   // its connectors, and Kafka Connect to run them: see DebeziumJars
)

// installer says how a component is recognized and installed.
type installer struct {
	installed func() bool
	install   func(ctx context.Context, log io.Writer) error
}

func installers() map[Component]installer {
	all := map[Component]installer{
		ComponentPostgres:   {postgresInstalled, installPostgres},
		ComponentKafka:      {kafkaInstalled, installKafka},
		ComponentDebezium:   {debeziumInstalled, installDebezium},
		ComponentMySQL:      {flavourMySQL().installed, flavourMySQL().install},
		ComponentMariaDB:    {flavourMariaDB().installed, flavourMariaDB().install},
		ComponentPrometheus: {prometheusInstalled, installPrometheus},
		ComponentRuby:       {rubyInstalled, installRuby},
		ComponentOpenSearch: {openSearch().installed, installOpenSearch},
		ComponentRegistry:   {registryInstalled, installRegistry},
		ComponentKcat:       fromApt("kcat", "kcat"),
		ComponentSystemd:    fromApt("systemd-analyze", "systemd"),
		ComponentPgBouncer:  serverFromApt(pgBouncerInstalled, "pgbouncer"),
		ComponentRedis:      serverFromApt(func() bool { return onPath("redis-server") }, "redis-server"),
	}
	for _, r := range postgresReleases() {
		all[PostgresVersion(r.version)] = installer{r.installed, r.install}
	}
	for version := range elasticsearchReleases() {
		install := func(ctx context.Context, log io.Writer) error { return installElasticsearch(ctx, log, version) }
		all[ElasticsearchVersion(version)] = installer{elasticsearch(version).installed, install}
	}
	return all
}

// Install installs the components that are missing on this machine. It asks no
// questions, and writes one line to log for each installation. Processes that install
// at the same time wait for each other.
func Install(ctx context.Context, log io.Writer, what ...Component) error {
	all := installers()
	for _, c := range what {
		how, known := all[c]
		if !known {
			return fmt.Errorf("installing %s: unknown component, want one of %s", c, slices.Sorted(maps.Keys(all)))
		}
		if err := once(ctx, how.installed, func() error { return how.install(ctx, log) }); err != nil {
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

// once calls install unless that has happened. Processes that install at the same time wait for each other.
func once(ctx context.Context, installed func() bool, install func() error) error {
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
	if installed() { // by the process that held the lock before
		return nil
	}
	return install()
}

// announce writes to log what is installed. Its errors do not matter, since the installation does not depend on the log.
func announce(log io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(log, "installing "+format+"\n", args...)
}

// complete creates the folder dir, which exists only once it is complete. build creates it as the folder whole; work is a folder for all else that it needs.
func complete(dir string, build func(work, whole string) error) (err error) {
	work, err := os.MkdirTemp(filepath.Dir(dir), filepath.Base(dir)+"-")
	if err != nil {
		return fmt.Errorf("creating a folder for the download: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	whole := filepath.Join(work, "whole")
	if err := build(work, whole); err != nil {
		return err
	}
	if err := os.Rename(whole, dir); err != nil && !errors.Is(err, fs.ErrExist) { // another process may have been first
		return fmt.Errorf("moving the folder into place: %w", err)
	}
	return nil
}

// cacheDir returns the folder for downloads, which all checkouts share.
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
			return func() { _ = f.Close() }, nil // closing releases the lock; its error does not matter, since nothing was written
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			return nil, errors.Join(fmt.Errorf("locking %s: %w", path, err), f.Close())
		}
		if err := pause(ctx, 100*time.Millisecond); err != nil {
			return nil, errors.Join(fmt.Errorf("waiting for another process to free %s: %w", path, err), f.Close())
		}
	}
}

// pause waits for d. If ctx ends earlier, it returns the cause.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}
