package devstack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	openSearchVersion = "3.5.0"
	// nobody is the UID that OpenSearch runs under if this process is root, because OpenSearch
	// refuses to run as root.
	nobody = 65534
	// quickStartSearchJVMOptions holds the JVM options for a fast start of OpenSearch. It enables
	// only the C1 compiler, because tests are too short to gain from C2.
	quickStartSearchJVMOptions = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1"
)

// searchEngine holds the differences between OpenSearch and Elasticsearch.
type searchEngine struct {
	name    string
	prefix  string // the prefix of its environment variables
	release string

	settings string // in addition to the common settings
	cluster  string // the settings of a cluster's node; "" for a single node
	plugin   string // the Maven artifact of an OpenSearch plugin to install; optional

	// files holds more config files, by their path in the config directory.
	files map[string]string
	// admin reaches an engine with TLS and authentication; nil for an engine without them.
	admin http.RoundTripper
}

func openSearchEngine() searchEngine {
	return searchEngine{name: "OpenSearch", prefix: "OPENSEARCH", release: openSearchVersion}
}

// program is also the name of the engine's config file and Maven artifact.
func (e searchEngine) program() string { return strings.ToLower(e.name) }

// home returns the directory with bin and config, which exists only once installed.
func (e searchEngine) home(cache string) string {
	return filepath.Join(cache, "maven-"+cmp.Or(e.plugin, e.program())+"-"+e.release)
}

func (e searchEngine) installed() bool {
	cache, err := publicCacheDir()
	return err == nil && exists(e.home(cache))
}

// install installs the distribution that both projects publish for plugin tests, and its Java.
func (e searchEngine) install(ctx context.Context, log io.Writer) error {
	cache, err := createPublicCacheDir()
	if err != nil {
		return err
	}

	if err := installMaven(ctx, log); err != nil {
		return err
	}
	if java := filepath.Join(cache, searchJava); !exists(java) {
		if err := installSearchJava(ctx, log, java); err != nil {
			return err
		}
	}

	logInstalling(log, "%s %s (Maven, up to 194 MB) into %s", e.name, e.release, e.home(cache))
	return createDirAtomically(e.home(cache), func(work, staged string) error {
		unpack := func(artifact, dir string) error {
			return runMaven(ctx, work, "dependency:unpack", "-DoutputDirectory="+dir, "-Dartifact="+artifact+":zip")
		}

		if err := unpack(fmt.Sprintf("org.%s.distribution.integ-test-zip:%[1]s:%s", e.program(), e.release), work); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(work, e.program()+"-"+e.release), staged); err != nil {
			return fmt.Errorf("unpacking %s: %w", e.name, err)
		}

		if e.plugin != "" {
			artifact := fmt.Sprintf("org.opensearch.plugin:%s:%s.0", e.plugin, e.release)
			if err := unpack(artifact, filepath.Join(staged, "plugins", e.plugin)); err != nil {
				return err
			}
		}

		return makeWorldReadable(ctx, staged)
	})
}

// OpenSearch is a node of a search engine. StartElasticsearch returns one that runs Elasticsearch,
// and StartSecureSearch one with TLS and authentication.
type OpenSearch struct {
	*serverInstance
	engine searchEngine
	cache  string // what publicCacheDir returns
	java   string // JVM options
	port   int

	transport int // the port for the other nodes
}

// StartOpenSearch starts a server and returns once it answers. ctx limits only the start; the
// server then runs until Close.
func StartOpenSearch(ctx context.Context) (*OpenSearch, error) {
	return StartOpenSearchWithJVMOptions(ctx, quickStartSearchJVMOptions)
}

// StartOpenSearchWithJVMOptions is like StartOpenSearch, with the given JVM options.
func StartOpenSearchWithJVMOptions(ctx context.Context, jvmOptions string) (*OpenSearch, error) {
	return openSearchEngine().start(ctx, jvmOptions)
}

// StartOpenSearchNode starts a node of a cluster. The first node, whose manager is nil, is the only
// cluster manager.
func StartOpenSearchNode(ctx context.Context, manager *OpenSearch) (*OpenSearch, error) {
	e := openSearchEngine()
	e.cluster = "node.name: manager\ncluster.initial_cluster_manager_nodes: [manager]\ndiscovery.seed_hosts: []\n"
	if manager != nil {
		e.cluster = fmt.Sprintf("node.roles: [data]\ndiscovery.seed_hosts: [%q]\n", loopbackHostPort(manager.transport))
	}
	return e.start(ctx, quickStartSearchJVMOptions)
}

func (e searchEngine) start(ctx context.Context, java string) (*OpenSearch, error) {
	cache, err := publicCacheDir()
	if err != nil || !e.installed() {
		return nil, errors.Join(err, fmt.Errorf("this machine has no %s: devstack.Install was not called", e.name))
	}

	inst, err := newServerInstance(ctx, e.name, "", "KILL")
	if err != nil {
		return nil, err
	}

	s := &OpenSearch{serverInstance: inst, engine: e, cache: cache, java: java}
	if err := startWithFreePorts(ctx, 2, func(ports []int) error {
		s.port = ports[0]
		s.transport = ports[1]
		if err := s.configure(ctx); err != nil {
			return err
		}
		return s.Start(ctx)
	}); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// configure copies the package's config files, and points all of the server's paths into the
// instance's directory.
func (s *OpenSearch) configure(ctx context.Context) error {
	file := func(name string) string { return filepath.Join(s.dir, name) }
	if err := os.RemoveAll(file("config")); err != nil {
		return fmt.Errorf("configuring %s: %w", s.name, err)
	}
	if err := runProgram(ctx, "", "cp", "-r", filepath.Join(s.engine.home(s.cache), "config"), file("config")); err != nil {
		return err
	}

	settings := fmt.Sprintf("network.host: 127.0.0.1\nhttp.port: %d\ntransport.port: %d\npath.data: %s\npath.logs: %s\n"+
		"cluster.routing.allocation.disk.threshold_enabled: false\n", s.port, s.transport, file("data"), file("logs")) + s.engine.settings
	settings += cmp.Or(s.engine.cluster, "discovery.type: single-node\n")

	java, err := os.ReadFile(file("config/jvm.options"))
	if err != nil {
		return fmt.Errorf("configuring %s: %w", s.name, err)
	}
	options := strings.NewReplacer(
		"logs/gc.log", file("logs/gc.log"),
		"logs/hs_err", file("logs/hs_err"),
		"-XX:HeapDumpPath=data", "-XX:HeapDumpPath="+file("data"),
	).Replace(string(java))

	err = errors.Join(
		os.WriteFile(file("config/"+s.engine.program()+".yml"), []byte(settings), 0o644),
		os.WriteFile(file("config/jvm.options"), []byte(options), 0o644),
		os.MkdirAll(file("data"), 0o755),
		os.MkdirAll(file("logs"), 0o755),
		os.MkdirAll(file("tmp"), 0o755),
	)
	for name, text := range s.engine.files {
		path := file("config/" + name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600))
	}
	if err != nil {
		return fmt.Errorf("configuring %s: %w", s.name, err)
	}

	if os.Geteuid() != 0 {
		return nil
	}
	return runProgram(ctx, "", "chown", "-R", fmt.Sprintf("%d:%[1]d", nobody), s.dir)
}

// Start starts the server again after Kill, on the same port and directory.
func (s *OpenSearch) Start(ctx context.Context) error {
	e := s.engine
	c := command{line: []string{
		"env",
		"HOME=" + s.dir,
		e.prefix + "_PATH_CONF=" + filepath.Join(s.dir, "config"),
		e.prefix + "_JAVA_OPTS=" + s.java,
		// Java's default, jspawnhelper, would start without the unpacked C library.
		"JDK_JAVA_OPTIONS=-Djdk.lang.Process.launchMechanism=VFORK",
		// without this, each start would leave a directory behind in the system's temp directory
		e.prefix + "_TMPDIR=" + filepath.Join(s.dir, "tmp"),
		e.prefix + "_JAVA_HOME=" + filepath.Join(s.cache, searchJava),
		filepath.Join(e.home(s.cache), "bin", e.program()),
	}}

	if os.Geteuid() == 0 {
		c.user = &syscall.Credential{Uid: nobody, Gid: nobody}
	}

	proc, err := s.startProcess(c)
	if err != nil {
		return err
	}

	// The server loads classes for half a minute even on an idle machine.
	return proc.awaitReadyWithin(ctx, 4*startTimeout, s.isReady)
}

func (s *OpenSearch) isReady(ctx context.Context) bool {
	return answersOK(ctx, &http.Client{Transport: s.engine.admin}, s.URL()+"/_cluster/health?wait_for_status=yellow&timeout=1s")
}

// URL returns the server's address; it stays the same after a restart.
func (s *OpenSearch) URL() string {
	if s.engine.admin != nil {
		return "https://" + loopbackHostPort(s.port)
	}
	return "http://" + loopbackHostPort(s.port)
}

// Kill ends the server with SIGKILL. From Elasticsearch 8 on, a launcher runs the server as a child
// process. Kill also kills that child, which would otherwise shut down cleanly and keep writing to
// its directory.
func (s *OpenSearch) Kill() error { return s.kill() }

// Close kills the server and removes its directory.
func (s *OpenSearch) Close() error { return errors.Join(s.Kill(), s.close(syscall.SIGKILL)) }
