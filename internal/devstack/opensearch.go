package devstack

import (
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
	// nobody is the user of the server, which refuses to run as root.
	nobody = 65534
)

// openSearchDir returns the folder of the installed program, which the user nobody can read.
func openSearchDir() (string, error) {
	if os.Geteuid() == 0 {
		return "/var/cache/kafkasync/opensearch-" + openSearchVersion, nil
	}
	cache, err := cacheDir()
	return filepath.Join(cache, "opensearch-"+openSearchVersion), err
}

func openSearchInstalled() bool {
	dir, err := openSearchDir()
	return err == nil && exists(dir)
}

// installOpenSearch installs the package of conda-forge, which has its own Java.
func installOpenSearch(ctx context.Context, log io.Writer) error {
	dir, err := openSearchDir()
	if err != nil {
		return err
	}
	announce(log, "OpenSearch %s (740 MB) into %s", openSearchVersion, dir)
	if err := errors.Join(os.MkdirAll(filepath.Dir(dir), 0o755), os.Chmod(filepath.Dir(dir), 0o755)); err != nil {
		return fmt.Errorf("creating the cache folder: %w", err)
	}
	if err := fromConda(ctx, dir, "opensearch="+openSearchVersion); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(dir, "libexec", "opensearch", "plugins"), 0o755); err != nil { // the server wants the folder, which is not in the package
		return fmt.Errorf("creating the folder of the plugins: %w", err)
	}
	return nil
}

// OpenSearch is a search engine of one node, without a login.
type OpenSearch struct {
	*instance
	home string
	java string // the options of Java
	port int
}

// StartOpenSearch starts a server and returns once it answers. ctx limits only the start; the server then runs until Close.
func StartOpenSearch(ctx context.Context) (*OpenSearch, error) {
	// Only Java's first compiler: the server starts faster, and tests are too short to gain from the second one.
	return StartOpenSearchWith(ctx, "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1")
}

// StartOpenSearchWith is like StartOpenSearch, with these options of Java.
func StartOpenSearchWith(ctx context.Context, java string) (*OpenSearch, error) {
	dir, err := openSearchDir()
	if err != nil || !exists(dir) {
		return nil, errors.Join(err, errors.New("this machine has no OpenSearch: devstack.Install was not called"))
	}
	inst, err := newInstance("OpenSearch", "", "KILL")
	if err != nil {
		return nil, err
	}
	s := &OpenSearch{instance: inst, home: filepath.Join(dir, "libexec", "opensearch"), java: java}
	if err := onFreePorts(ctx, 2, func(ports []int) error {
		s.port = ports[0]
		if err := s.configure(ctx, ports[1]); err != nil {
			return err
		}
		return s.Start(ctx)
	}); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// configure copies the settings of the package, and makes the server keep everything in the folder of the instance.
func (s *OpenSearch) configure(ctx context.Context, transport int) error {
	file := func(name string) string { return filepath.Join(s.dir, name) }
	if err := os.RemoveAll(file("config")); err != nil {
		return fmt.Errorf("configuring OpenSearch: %w", err)
	}
	if err := run(ctx, "", "cp", "-r", filepath.Join(s.home, "config"), file("config")); err != nil {
		return err
	}
	settings := fmt.Sprintf("discovery.type: single-node\nnetwork.host: 127.0.0.1\nhttp.port: %d\ntransport.port: %d\npath.data: %s\npath.logs: %s\n"+
		"cluster.routing.allocation.disk.threshold_enabled: false\n", s.port, transport, file("data"), file("logs"))
	java, err := os.ReadFile(file("config/jvm.options"))
	if err != nil {
		return fmt.Errorf("configuring OpenSearch: %w", err)
	}
	options := strings.NewReplacer("logs/gc.log", file("logs/gc.log"), "logs/hs_err", file("logs/hs_err"), "-XX:HeapDumpPath=data", "-XX:HeapDumpPath="+file("data")).Replace(string(java))
	err = errors.Join(os.WriteFile(file("config/opensearch.yml"), []byte(settings), 0o644), os.WriteFile(file("config/jvm.options"), []byte(options), 0o644),
		os.MkdirAll(file("data"), 0o755), os.MkdirAll(file("logs"), 0o755))
	if err != nil {
		return fmt.Errorf("configuring OpenSearch: %w", err)
	}
	if os.Geteuid() != 0 {
		return nil
	}
	return run(ctx, "", "chown", "-R", fmt.Sprintf("%d:%[1]d", nobody), s.dir)
}

// Start starts the server again after Kill, on the same port and folder.
func (s *OpenSearch) Start(ctx context.Context) error {
	c := command{line: []string{
		"env", "HOME=" + s.dir, "OPENSEARCH_PATH_CONF=" + filepath.Join(s.dir, "config"), "OPENSEARCH_JAVA_OPTS=" + s.java,
		"OPENSEARCH_JAVA_HOME=" + filepath.Join(s.home, "..", "..", "lib", "jvm"), filepath.Join(s.home, "bin", "opensearch"),
	}}
	if os.Geteuid() == 0 {
		c.user = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	proc, err := s.begin(c)
	if err != nil {
		return err
	}
	return proc.readyWithin(ctx, 4*startTimeout, s.answers) // it loads classes for half a minute on an idle machine
}

func (s *OpenSearch) answers(ctx context.Context) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL()+"/_cluster/health?wait_for_status=yellow&timeout=1s", nil)
	if err != nil {
		return false
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return false
	}
	return response.Body.Close() == nil && response.StatusCode == http.StatusOK
}

// URL returns the server's address; it stays the same after a restart.
func (s *OpenSearch) URL() string { return "http://" + loopback(s.port) }

// Kill ends the server with SIGKILL.
func (s *OpenSearch) Kill() error { return s.end(syscall.SIGKILL) }

// Close kills the server and removes its folder.
func (s *OpenSearch) Close() error { return s.close(syscall.SIGKILL) }
