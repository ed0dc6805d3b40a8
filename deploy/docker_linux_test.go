package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestImage_RunsAsManualAndComposeFilesSay(t *testing.T) {
	tier.Set(t, tier.Deploy)
	requireRoot(t)
	built := buildImage(t)

	t.Run("config of the README", func(t *testing.T) { runConfigOfREADME(t, built) })
	t.Run("config of init", func(t *testing.T) { runConfigOfInit(t, built) })
	t.Run("compose with a search index", func(t *testing.T) { runSearchCompose(t, built) })
	t.Run("compose with three nodes", func(t *testing.T) { runClusterCompose(t, built) })
}

// newEngine returns an engine whose hosts reach a new database and the shared servers, under the
// names that the manual and the compose files use.
func newEngine(t *testing.T, built *image, hosts ...string) (*engine, *devstack.Postgres) {
	t.Helper()
	database := startShop(t)
	broker := devtest.Kafka(t).Brokers()
	_, advertised, _ := strings.Cut(broker, ":")

	n := newNetwork(t, map[string]string{
		"postgres:5432":           database.Addr(),
		"opensearch:9200":         strings.TrimPrefix(devtest.OpenSearch(t).URL(), "http://"),
		"kafka:9092":              broker,
		"localhost:" + advertised: broker,
	}, hosts...)
	n.hosts["db"] = n.hosts["postgres"]
	return &engine{image: built, network: n, volumes: t.TempDir()}, database
}

// stranger is a uid that the image does not know.
const stranger = "12345"

func homeOfStranger(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "chown", stranger+":"+stranger, dir)
	return dir
}

// dockerRunOfManual returns the manual's commands for init and for the node, as the stranger types
// them in dir, with the variables of env.
func dockerRunOfManual(t *testing.T, dir string, env map[string]string) (initOptions, nodeOptions runOptions) {
	t.Helper()
	const home = "/home/stranger" // in place of dir, whose parents are private
	stubs := `docker() { echo "$@"; }; id() { echo ` + stranger + "; }; PWD=" + home + "\n"
	commands := strings.Split(run(t, "sh", "-ec", stubs+codeUnder(t, "deploy/containers.md", "docker run")), "\n")

	parse := func(command string) runOptions {
		o := runOptions{host: "host"}
		words := strings.Fields(command)[1:]
		for ; words[0] != "kafkasync"; words = words[1:] {
			flag := words[0]
			if flag == "--rm" || flag == "-it" || flag == "-d" {
				continue
			}

			words = words[1:]
			switch value := words[0]; flag {
			case "--name", "--network":
			case "--user":
				o.user = value
			case "-w":
				o.dir = value
			case "-v":
				o.mounts = append(o.mounts, regexp.MustCompile("^"+home).ReplaceAllString(value, dir))
			case "-e":
				if set, ok := env[value]; ok {
					o.env = append(o.env, value+"="+set)
				}
			default:
				t.Fatalf("got the flag %s, want one that this test knows", flag)
			}
		}

		o.args = append(o.args, words[1:]...)
		return o
	}
	return parse(commands[0]), parse(commands[1])
}

func runConfigOfREADME(t *testing.T, built *image) {
	e, database := newEngine(t, built, "host")
	psql(t, database, `SET ROLE shop; CREATE TABLE categories (id int PRIMARY KEY, name text);
		ALTER TABLE products ADD category_id int;
		INSERT INTO categories VALUES (1, 'Kitchen'); INSERT INTO products (name, category_id) VALUES ('teapot', 1)`)

	dir, index := homeOfStranger(t), uniqueName(t)
	file := filepath.Join(dir, "kafkasync.yaml")
	sample := onlyMatch(t, "^```yaml\n(kafka: embedded(?s:.*?))^```", read(t, "README.md"))
	write(t, file, mustReplace(t, sample, "index: products", "index: "+index), 0o644)

	// The token is as in a Secret that was made from a file.
	env := map[string]string{"PGPASSWORD": cdcPassword, "KAFKASYNC_TOKEN": "0123456789abcdef\n"}
	_, options := dockerRunOfManual(t, dir, env)
	node := e.start(t, options)
	node.awaitHealthy(t)
	awaitDocument(t, index, "Kitchen")
	node.await(t, "All is well", "kafkasync", "status")
	assertContains(t, "the log", node.Log(), "a published port cannot reach the status page")
	node.stop(t)

	// The next container finds the state, also with only the config file in the image's directory.
	psql(t, database, "UPDATE categories SET name = 'Garden'")
	options.dir = ""
	options.mounts = []string{file + ":/etc/kafkasync/kafkasync.yaml:ro", "kafkasync:/var/lib/kafkasync"}
	node = e.start(t, options)
	awaitDocument(t, index, "Garden")
	node.await(t, "All is well", "kafkasync", "status")
	node.stop(t)

	if info, err := os.Stat(filepath.Join(e.volumes, "kafkasync/data")); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("data_dir: got %v, %v, want a private directory in the volume", info, err)
	}
}

func runConfigOfInit(t *testing.T, built *image) {
	e, _ := newEngine(t, built, "host")
	dir, index := homeOfStranger(t), uniqueName(t)
	initOptions, options := dockerRunOfManual(t, dir, map[string]string{"PGPASSWORD": cdcPassword})

	initOptions.args = append(initOptions.args, "--database", "postgres://cdc@db/shop", "--brokers", "embedded",
		"--store", "opensearch=http://opensearch:9200", "--table", "books", "--index", index)
	assertContains(t, "init", e.start(t, initOptions).wait(t, 0), "the index mapping")

	asDefaultUser := runOptions{
		host:   "host",
		mounts: []string{filepath.Join(dir, "kafkasync.yaml") + ":/etc/kafkasync/kafkasync.yaml:ro"},
	}
	assertContains(t, "the node of another user", e.start(t, asDefaultUser).wait(t, 1), "--user "+stranger+":"+stranger)

	node := e.start(t, options)
	node.awaitHealthy(t)
	awaitDocument(t, index, "Jane Eyre")
	assertContains(t, "a published port", e.network.getFromOutside(t, "host", "/healthz"), "200 OK")
	node.stop(t)
}

// startService starts a service of a compose file. edit changes the config file that it mounts, so
// that its topics and indexes are unique on the shared servers.
func (e *engine) startService(
	t *testing.T, composeFile, name string, edit func(config string) string,
) *runningContainer {
	t.Helper()
	s := composeServices(t, read(t, composeFile))[name]
	o := runOptions{host: name}
	for variable, value := range s.Environment {
		o.env = append(o.env, fmt.Sprint(variable, "=", value))
	}
	o.env = append(o.env, "CDC_PASSWORD="+cdcPassword, "KAFKASYNC_TOKEN=0123456789abcdef") // as in .env

	for _, mount := range s.Volumes {
		if source, rest, _ := strings.Cut(mount, ":"); strings.HasPrefix(source, ".") {
			copied := filepath.Join(t.TempDir(), "mounted")
			run(t, "cp", "-r", filepath.Join(root, filepath.Dir(composeFile), source), copied)
			run(t, "chmod", "-R", "a+rX", copied)

			original := filepath.Join(filepath.Dir(composeFile), source)
			if filepath.Ext(source) == ".yaml" {
				write(t, copied, edit(read(t, original)), 0o644)
			} else {
				config := read(t, filepath.Join(original, "kafkasync.yaml"))
				write(t, filepath.Join(copied, "kafkasync.yaml"), edit(config), 0o644)
			}
			mount = copied + ":" + rest
		}
		o.mounts = append(o.mounts, mount)
	}
	return e.start(t, o)
}

func runSearchCompose(t *testing.T, built *image) {
	e, database := newEngine(t, built, "kafkasync")
	index := uniqueName(t)

	node := e.startService(t, searchCompose+"compose.yaml", "kafkasync", func(config string) string {
		return mustReplace(t, config, "index: books", "index: "+index)
	})
	node.awaitHealthy(t)

	psql(t, database, "UPDATE authors SET name = 'Charlotte Bronte' WHERE id = 1")
	node.await(t, "", "kafkasync", "store", "wait", "books")
	awaitDocument(t, index, "Charlotte Bronte")

	node.await(t, "The config file was accepted", "kafkasync", "reload")
	assertContains(t, "a published port", e.network.getFromOutside(t, "kafkasync", "/readyz"), "200 OK")
	node.stop(t)
}

func runClusterCompose(t *testing.T, built *image) {
	hosts := []string{"kafkasync-a", "kafkasync-b", "kafkasync-c"}
	e, database := newEngine(t, built, hosts...)
	name := uniqueName(t)

	nodes := map[string]*runningContainer{}
	start := func(host string) {
		nodes[host] = e.startService(t, "compose.yaml", host, func(config string) string {
			rule := "- {match: public.products, topic: " + name + "}"
			return "name: " + name + "\n" + mustReplace(t, config, "- match: public.products", rule)
		})
	}
	awaitHealthy := func(host string) {
		check := composeServices(t, read(t, "compose.yaml"))[host].Healthcheck.Test
		if len(check) != 4 {
			t.Fatalf("got the health check %q, want CMD and a script for a shell", check)
		}
		nodes[host].await(t, "", check[1], check[2], strings.ReplaceAll(check[3], "$$", "$"))
	}

	for _, host := range hosts {
		start(host)
	}
	for _, host := range hosts {
		awaitHealthy(host)
	}

	for _, host := range hosts { // the manual's rolling restart
		nodes[host].stop(t)
		start(host)
		awaitHealthy(host)
	}

	psql(t, database, "INSERT INTO products (name) VALUES ('lamp')")
	nodes["kafkasync-a"].await(t, `{"id":1}`, "kafkasync", "consume", name, "--from-beginning", "--limit", "1")
	nodes["kafkasync-a"].await(t, "All is well", "kafkasync", "status")
}
