package deploy_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// image is the result of the Dockerfile: its files, and its settings.
type image struct {
	root   string
	Config struct {
		User, WorkingDir     string
		Env, Entrypoint, Cmd []string
		Volumes              map[string]struct{}
		Healthcheck          struct{ Test []string }
	}
}

// buildImage builds the Dockerfile with buildah. No registry is needed, because the base images are
// stand-ins: a minimal Debian, and the same with gcc and this machine's Go and its caches.
func buildImage(t *testing.T) *image {
	t.Helper()
	tier.Claim(t, "binary of a release")
	devtest.InstallComponents(t, devstack.ComponentBuildah)

	dir := t.TempDir()
	dockerfile := read(t, "Dockerfile")
	line := []string{
		"env", "BUILDAH_ISOLATION=chroot", "TMPDIR=" + dir,
		"buildah", "--root", filepath.Join(dir, "storage"), "--runroot", filepath.Join(dir, "run"),
		"--storage-driver", "vfs",
	}
	buildah := func(args ...string) string { return run(t, slices.Concat(line, args)...) }
	goEnv := func(name string) string { return run(t, "go", "env", name) }

	standIn := func(name, debian string, adjust func(root string)) {
		container := buildah("from", "scratch")
		files := buildah("mount", container)
		run(t, "cp", "-a", debian+"/.", files)
		adjust(files)
		buildah("config", "--env", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", container)
		buildah("commit", "--rm", container, "docker.io/library/"+name)
	}

	release := onlyMatch(t, `^FROM debian:([a-z]+)-slim$`, dockerfile)
	standIn("debian:"+release+"-slim", debianRoot(t, release), func(string) {})
	builder := onlyMatch(t, `^FROM (.*) AS build$`, dockerfile)
	standIn(builder, debianRoot(t, release, "gcc", "libc6-dev"), func(files string) {
		// The module cache keeps its path, or the packages with C code would miss the build cache.
		const wrapper = "#!/bin/sh\nGOCACHE=/gocache GOMODCACHE=%s GOPROXY=off GOTOOLCHAIN=local " +
			"exec /usr/local/go/bin/go \"$@\"\n"
		write(t, filepath.Join(files, "usr/local/bin/go"), fmt.Sprintf(wrapper, goEnv("GOMODCACHE")), 0o755)
	})

	run(t, "go", "-C", root, "mod", "download")
	buildah("build", "--pull-never", "--format", "docker", "--network", "host", "--tag", "kafkasync",
		"-v", goEnv("GOROOT")+":/usr/local/go:ro", "-v", goEnv("GOMODCACHE")+":"+goEnv("GOMODCACHE"),
		"-v", goEnv("GOCACHE")+":/gocache", root)

	var inspected struct{ Docker image }
	if err := json.Unmarshal([]byte(buildah("inspect", "--type", "image", "kafkasync")), &inspected); err != nil {
		t.Fatal(err)
	}
	inspected.Docker.root = buildah("mount", buildah("from", "--pull-never", "localhost/kafkasync"))
	return &inspected.Docker
}

// engine runs containers of an image in place of Docker, whose daemon and runtimes need more of a
// kernel than some test machines offer. Each container has a read-only root and no capabilities.
type engine struct {
	*image

	network *network
	volumes string // the directory of the named volumes
}

// runOptions holds the options of docker run. An empty one has the image's default.
type runOptions struct {
	host, user, dir string
	env             []string
	mounts          []string // as SOURCE:DESTINATION, and :ro
	args            []string
}

// runningContainer is a container that an engine has started.
type runningContainer struct {
	*devstack.Process

	engine  *engine
	options runOptions
}

func (e *engine) start(t *testing.T, o runOptions) *runningContainer {
	t.Helper()
	hosts := filepath.Join(t.TempDir(), "hosts")
	write(t, hosts, e.network.hostsFile(), 0o644)
	mounts := append([]string{hosts + ":/etc/hosts:ro", "/dev/null:/dev/null"}, o.mounts...)
	for path := range e.Config.Volumes {
		mounts = slices.Insert(mounts, 0, uniqueName(t)+":"+path) // anonymous, unless a later mount covers it
	}

	script := []string{`mount --bind "$0" "$0"`, `mount -t proc proc "$0/proc"`}
	for _, mount := range mounts {
		script = append(script, e.prepareMount(t, mount))
	}
	script = append(script, `mount -o remount,bind,ro "$0"`, `exec chroot "$0" "$@"`)

	command := slices.Concat(e.Config.Entrypoint, e.Config.Cmd)
	if o.args != nil {
		command = slices.Concat(e.Config.Entrypoint, o.args)
	}
	line := []string{
		"--net=/run/netns/" + e.network.namespaceOf(o.host),
		"unshare", "--mount", "--pid", "--ipc", "--uts", "--fork", "--kill-child", "sh", "-ec",
		strings.Join(script, "\n"), e.root,
	}

	c := &runningContainer{engine: e, options: o}
	cmd := exec.CommandContext(t.Context(), "nsenter", append(line, e.asUser(o, command)...)...)
	c.Process = startProcess(t, "the container "+o.host, cmd)
	return c
}

// prepareMount creates the mount point and any named volume, and returns the command that mounts
// it.
func (e *engine) prepareMount(t *testing.T, mount string) string {
	t.Helper()
	source, destination, _ := strings.Cut(mount, ":")
	destination, option, _ := strings.Cut(destination, ":")
	point := filepath.Join(e.root, destination)

	if !filepath.IsAbs(source) {
		source = filepath.Join(e.volumes, source)
		if _, err := os.Stat(source); err != nil {
			run(t, "cp", "-a", point, source) // a new volume has the owner and the mode of the image's directory
		}
	}

	if info, err := os.Stat(source); err == nil && info.IsDir() {
		run(t, "mkdir", "-p", point)
	} else {
		run(t, "touch", point)
	}
	return fmt.Sprintf("mount --bind -o %s '%s' '%s'", cmp.Or(option, "rw"), source, point)
}

// asUser returns a command line that runs command with a container's user, directory and variables.
func (e *engine) asUser(o runOptions, command []string) []string {
	uid, gid, _ := strings.Cut(cmp.Or(o.user, e.Config.User), ":")
	return slices.Concat([]string{
		"setpriv", "--reuid", uid, "--regid", gid, "--clear-groups", "--no-new-privs", "--bounding-set=-all",
		"--pdeathsig", "KILL",
		"env", "-i", "-C", cmp.Or(o.dir, e.Config.WorkingDir), "HOME=/",
	}, e.Config.Env, o.env, command)
}

// exec is docker exec.
func (c *runningContainer) exec(t *testing.T, command ...string) (string, error) {
	t.Helper()
	enter := []string{"nsenter", "--target", childOf(c.Process), "--mount", "--pid", "--net", "--root", "--wd"}
	return try(t, append(enter, c.engine.asUser(c.options, command)...)...)
}

// await repeats a command until it succeeds, and its output contains a text.
func (c *runningContainer) await(t *testing.T, want string, command ...string) {
	t.Helper()
	awaitWhileRunning(t, c.Process, func() string {
		said, err := c.exec(t, command...)
		if err != nil {
			return fmt.Sprintf("%q: %v\n%s", command, err, said)
		}
		return lacks(said, want)
	})
}

// awaitHealthy waits until the image's health check passes.
func (c *runningContainer) awaitHealthy(t *testing.T) {
	t.Helper()
	c.await(t, "", c.engine.Config.Healthcheck.Test[1:]...) // after CMD
}

// wait returns the output of a container that must end with an exit status.
func (c *runningContainer) wait(t *testing.T, want int) string {
	t.Helper()
	devtest.Until(t, patience, "the end of the container", func() bool {
		select {
		case <-c.Ended():
			return true
		default:
			return false
		}
	})

	if got := c.ExitCode(); got != want {
		t.Fatalf("got the exit status %d, want %d:\n%s", got, want, c.Tail(40))
	}
	return c.Log()
}

// stop is docker stop.
func (c *runningContainer) stop(t *testing.T) {
	t.Helper()
	pid, err := strconv.Atoi(childOf(c.Process))
	if err != nil {
		t.Fatalf("got a container that has ended already, want it running:\n%s", c.Tail(40))
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.wait(t, 0)
}
