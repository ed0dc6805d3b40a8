package deploy_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/kafkasync/kafkasync/config"
)

// root is the root of the repository.
const root = ".."

// deployedNode is a node as a deployment file runs it.
type deployedNode struct {
	host  string            // the host name that other nodes use
	file  string            // the text of its kafkasync.yaml
	env   map[string]string // its whole environment
	data  []string          // writable mounts
	ports []string          // exposed ports; nil for all
}

func read(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

type service struct {
	Environment map[string]any
	Volumes     []string
	Image       string
	Healthcheck struct{ Test []string }
}

// composeServices returns the services of a compose file.
func composeServices(t testing.TB, text string) map[string]service {
	t.Helper()
	var file struct{ Services map[string]service }
	if err := yaml.Unmarshal([]byte(text), &file); err != nil {
		t.Fatal(err)
	}
	return file.Services
}

// composeNodes returns the nodes of a compose file.
func composeNodes(t testing.TB, text string) []deployedNode {
	t.Helper()
	var nodes []deployedNode
	for host, s := range composeServices(t, text) {
		if _, ours := s.Environment["KAFKASYNC_NODE"]; !ours {
			continue
		}

		p := deployedNode{host: host, env: map[string]string{}}
		for name, value := range s.Environment {
			p.env[name] = fmt.Sprint(value)
		}
		for _, v := range s.Volumes {
			from, to, _ := strings.Cut(v, ":")
			to, readOnly := strings.CutSuffix(to, ":ro")
			if to == "/etc/kafkasync/kafkasync.yaml" {
				p.file = read(t, from)
			}
			if !readOnly {
				p.data = append(p.data, to)
			}
		}

		nodes = append(nodes, p)
	}
	return nodes
}

// manifest holds the fields of a Kubernetes object that the tests check.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		Replicas                 int
		ServiceName              string
		ClusterIP                string
		PublishNotReadyAddresses bool
		PodManagementPolicy      string
		Template                 struct {
			Spec struct{ Containers []container }
		}
	}
}

type container struct {
	Args         []string
	Env          []struct{ Name string }
	Ports        []struct{ ContainerPort int }
	VolumeMounts []struct {
		MountPath string
		ReadOnly  bool
	}
}

// manifests returns the objects of a Kubernetes file by kind.
func manifests(t testing.TB, text string) map[string]manifest {
	t.Helper()
	objects := map[string]manifest{}
	for dec := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object any
		err := dec.Decode(&object)
		if errors.Is(err, io.EOF) {
			return objects
		}
		if err != nil {
			t.Fatal(err)
		}

		// Convert to JSON, as Kubernetes does. JSON also decodes without a tag on each field.
		asJSON, err := json.Marshal(object)
		if err != nil {
			t.Fatal(err)
		}
		var m manifest
		if err := json.Unmarshal(asJSON, &m); err != nil {
			t.Fatal(err)
		}
		objects[m.Kind] = m
	}
}

// kubernetesNodes returns the pods of a StatefulSet.
func kubernetesNodes(t testing.TB, text string) []deployedNode {
	t.Helper()
	objects := manifests(t, text)
	set := objects["StatefulSet"]
	if len(set.Spec.Template.Spec.Containers) != 1 {
		t.Fatalf("got %d containers, want one", len(set.Spec.Template.Spec.Containers))
	}
	c := set.Spec.Template.Spec.Containers[0]

	var nodes []deployedNode
	for i := range set.Spec.Replicas {
		pod := fmt.Sprintf("%s-%d", set.Metadata.Name, i)
		p := deployedNode{
			host: pod + "." + objects["Service"].Metadata.Name, file: objects["ConfigMap"].Data["kafkasync.yaml"],
			env: map[string]string{}, ports: []string{},
		}

		for _, e := range c.Env {
			p.env[e.Name] = "0123456789abcdef"
		}
		p.env["KAFKASYNC_NODE"] = pod

		for _, port := range c.Ports {
			p.ports = append(p.ports, fmt.Sprint(port.ContainerPort))
		}
		for _, m := range c.VolumeMounts {
			if !m.ReadOnly {
				p.data = append(p.data, m.MountPath)
			}
		}

		nodes = append(nodes, p)
	}
	return nodes
}

// mismatches compares the deployed nodes with the nodes that their config file lists.
func mismatches(nodes []deployedNode) []string {
	var wrong []string
	wrongf := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }

	ran := map[string]bool{}
	var listed []config.Node
	for _, p := range nodes {
		id := p.env["KAFKASYNC_NODE"]
		ran[id] = true
		cfg, err := config.Parse(id, []byte(p.file), func(name string) (string, bool) {
			value, ok := p.env[name]
			return value, ok
		})
		if err == nil {
			err = cfg.UseNode(id)
		}
		if err != nil {
			wrongf("node %s: %v", id, err)
			continue
		}

		listed = cfg.Cluster.Nodes
		if host, _, _ := net.SplitHostPort(cfg.RaftAddress); host != p.host {
			wrongf("node %s is reached at %s, its file says %s", id, p.host, host)
		}
		if !slices.Contains(p.data, cfg.DataDir) {
			wrongf("node %s has data_dir %s, which is no volume: %q", id, cfg.DataDir, p.data)
		}
		for _, address := range []string{cfg.RaftListen, cfg.HTTP.Listen} {
			host, port, err := net.SplitHostPort(address)
			if err != nil || host != "" || p.ports != nil && !slices.Contains(p.ports, port) {
				wrongf("node %s listens at %s, want every address of its container, and a port of %q (%v)",
					id, address, p.ports, err)
			}
		}
	}

	for _, n := range listed {
		if !ran[n.ID] {
			wrongf("node %s of the file does not run", n.ID)
		}
	}
	if len(nodes) != 3 || len(ran) != 3 {
		wrongf("%d nodes run, as %q, want three", len(nodes), slices.Sorted(maps.Keys(ran)))
	}
	return wrong
}

func TestDeployedNodes_MatchConfigFile(t *testing.T) {
	for name, nodes := range map[string][]deployedNode{
		"compose":    composeNodes(t, read(t, "compose.yaml")),
		"kubernetes": kubernetesNodes(t, read(t, "deploy/kubernetes/kafkasync.yaml")),
	} {
		for _, wrong := range mismatches(nodes) {
			t.Errorf("%s: %s", name, wrong)
		}
	}
}

func TestManifestCheck_FindsNodesPortsAndSecretsThatDifferFromConfig(t *testing.T) {
	compose, kubernetes := read(t, "compose.yaml"), read(t, "deploy/kubernetes/kafkasync.yaml")
	tests := []struct{ name, compose, kubernetes, want string }{
		{
			"a node that the file lacks", mustReplace(t, compose, "KAFKASYNC_NODE: c", "KAFKASYNC_NODE: d"), "",
			`lists only nodes "a", "b" and "c"`,
		},
		{
			"a node twice", mustReplace(t, compose, "KAFKASYNC_NODE: c", "KAFKASYNC_NODE: b"), "",
			"node c of the file does not run",
		},
		{
			"another host", mustReplace(t, compose, "  kafkasync-a:\n    <<", "  kafkasync-z:\n    <<"), "",
			"node a is reached at kafkasync-z",
		},
		{
			"a secret that is not passed on", mustReplace(t, compose, "  KAFKASYNC_TOKEN: ${", "  OTHER_TOKEN: ${"),
			"", "KAFKASYNC_TOKEN is not set",
		},
		{
			"data that goes with the container",
			mustReplace(t, compose, "kafkasync-b:/var/lib/kafkasync", "kafkasync-b:/data"), "", "which is no volume",
		},
		{"a pod too many", "", mustReplace(t, kubernetes, "replicas: 3", "replicas: 4"), "lists only nodes"},
		{
			"a port that is not open", "", mustReplace(t, kubernetes, "containerPort: 7400", "containerPort: 7401"),
			"listens at :7400",
		},
		{
			"a secret that the pod lacks", "", mustReplace(t, kubernetes, "- name: PGPASSWORD", "- name: PGPASS"),
			"PGPASSWORD is not set",
		},
		{
			"a mistake in the file", "", mustReplace(t, kubernetes, "brokers: [", "broker: ["),
			`unknown key "broker" in kafka`,
		},
		{
			"one address only", "",
			mustReplace(t, kubernetes, `raft_listen: ":7400"`, `raft_listen: "127.0.0.1:7400"`),
			"listens at 127.0.0.1:7400",
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var wrong []string
			if tt.compose != "" {
				wrong = mismatches(composeNodes(t, tt.compose))
			} else {
				wrong = mismatches(kubernetesNodes(t, tt.kubernetes))
			}

			if !strings.Contains(strings.Join(wrong, "\n"), tt.want) {
				t.Errorf("got %q, want %q in it", wrong, tt.want)
			}
		})
	}
}

// Otherwise the cluster could not form or recover, and no linter checks this.
func TestKubernetes_PodsHaveDNSRecordsBeforeTheyAreReady(t *testing.T) {
	objects := manifests(t, read(t, "deploy/kubernetes/kafkasync.yaml"))
	set, service := objects["StatefulSet"].Spec, objects["Service"]
	if set.ServiceName != service.Metadata.Name || service.Spec.ClusterIP != "None" ||
		!service.Spec.PublishNotReadyAddresses {
		t.Errorf("got serviceName %s and the service %+v, want it headless, "+
			"and the addresses of pods that are not ready",
			set.ServiceName, service)
	}
	if set.PodManagementPolicy != "Parallel" {
		t.Errorf("got podManagementPolicy %q, want Parallel", set.PodManagementPolicy)
	}
}

// mustReplace replaces the first occurrence of old, which must exist.
func mustReplace(t testing.TB, text, old, with string) string {
	t.Helper()
	if !strings.Contains(text, old) {
		t.Fatalf("got no %q in the text, want one to replace", old)
	}
	return strings.Replace(text, old, with, 1)
}
