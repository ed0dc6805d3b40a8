package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
)

// registryVersion is a version of Apicurio Registry that Maven Central has as a runnable
// distribution.
const registryVersion = "2.3.1.Final"

// registryDir returns the directory of the installed program.
func registryDir() (string, error) {
	cache, err := cacheDir()
	return filepath.Join(cache, "apicurio-"+registryVersion), err
}

func isRegistryInstalled() bool {
	dir, err := registryDir()
	return err == nil && jarsInstalled(dir)
}

func installRegistry(ctx context.Context, log io.Writer) error {
	dir, err := registryDir()
	if err != nil {
		return err
	}

	if err := installMaven(ctx, log); err != nil || exists(dir) {
		return err
	}

	logInstalling(log, "Apicurio Registry %s (Maven, 101 MB) into %s", registryVersion, dir)
	return createDirAtomically(dir, func(work, staged string) error {
		if err := os.Mkdir(staged, 0o755); err != nil {
			return fmt.Errorf("creating the folder of the registry: %w", err)
		}

		artifact := "io.apicurio:apicurio-registry-app:" + registryVersion + ":tar.gz:all"
		if err := runMaven(ctx, work, "dependency:copy", "-Dartifact="+artifact, "-DoutputDirectory="+work); err != nil {
			return err
		}
		return runProgram(ctx, staged, "tar", "xzf", filepath.Join(work, "apicurio-registry-app-"+registryVersion+"-all.tar.gz"))
	})
}

// Registry is a schema registry with Confluent's API and no authentication. It keeps schemas in
// memory, and accepts every schema version unless its subject has a compatibility level.
type Registry struct {
	*serverInstance
	port int
}

// StartRegistry starts a server and returns once it answers. ctx limits only the start; the server
// then runs until Close.
func StartRegistry(ctx context.Context) (*Registry, error) {
	dir, err := registryDir()
	if err != nil || !exists(dir) {
		return nil, errors.Join(err, errors.New("this machine has no schema registry: devstack.Install was not called"))
	}

	inst, err := newServerInstance(ctx, "Registry", "", "KILL")
	if err != nil {
		return nil, err
	}

	r := &Registry{serverInstance: inst}
	if err := startWithFreePort(ctx, func(port int) error {
		r.port = port
		proc, err := r.startProcess(command{line: []string{
			"java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.io.tmpdir=" + r.dir,
			"-Dquarkus.http.host=127.0.0.1", fmt.Sprintf("-Dquarkus.http.port=%d", r.port),
			"-Dquarkus.datasource.jdbc.initial-size=1", "-Dquarkus.datasource.jdbc.min-size=1",
			// One request at a time: concurrent registrations, even under different subjects, fail
			// with a lock timeout in its in-memory database (Apicurio/apicurio-registry#4351).
			"-Dquarkus.thread-pool.max-threads=1",
			"-jar", filepath.Join(dir, "apicurio-registry-app-"+registryVersion+"-runner.jar"),
		}})
		if err != nil {
			return err
		}
		return proc.awaitReadyWithin(ctx, 4*startTimeout, r.isReady)
	}); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Registry) isReady(ctx context.Context) bool {
	return answersOK(ctx, http.DefaultClient, r.URL()+"/subjects")
}

// URL returns the address of Confluent's API.
func (r *Registry) URL() string { return "http://" + loopbackHostPort(r.port) + "/apis/ccompat/v6" }

// Close kills the server and removes its directory.
func (r *Registry) Close() error { return r.close(syscall.SIGKILL) }
