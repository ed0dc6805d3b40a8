package deploy_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const kubernetesVersion = "1.34.3"

// apiServer is a Kubernetes without controllers or nodes, so it stores objects and runs no pod.
type apiServer struct {
	dir     string // with a copy of the manifests
	kubectl string // a shell function
}

func condaProgram(t *testing.T, program, name, version string) string {
	t.Helper()
	path, err := devstack.InstallProgramOfCondaPackage(t.Context(), t.Output(), program, name, version)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func startEtcd(t *testing.T) (url string) {
	t.Helper()
	url, peers := "http://"+devtest.FreeAddress(t), "http://"+devtest.FreeAddress(t)
	etcd := condaProgram(t, "etcd", "etcd", "3.4.16")
	startProcess(t, "etcd", exec.CommandContext(t.Context(), etcd, "--data-dir", t.TempDir(),
		"--listen-client-urls", url, "--advertise-client-urls", url,
		"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers, "--initial-cluster", "default="+peers))
	return url
}

// startAPIServer starts a server whose default namespace has the Pod Security level restricted.
func startAPIServer(t *testing.T) *apiServer {
	t.Helper()
	dir := t.TempDir()
	address := devtest.FreeAddress(t)
	token := rand.Text()
	host, port, _ := net.SplitHostPort(address)
	write(t, filepath.Join(dir, "tokens.csv"), token+",admin,admin,system:masters\n", 0o600)
	run(t, "openssl", "genrsa", "-out", filepath.Join(dir, "accounts.key"))

	cmd := exec.CommandContext(t.Context(), condaProgram(t, "kube-apiserver", "kubernetes-server", kubernetesVersion),
		"--etcd-servers", startEtcd(t), "--bind-address", host, "--secure-port", port, "--advertise-address", host,
		"--endpoint-reconciler-type", "none", "--cert-dir", ".", "--token-auth-file", "tokens.csv",
		"--service-account-key-file", "accounts.key", "--service-account-signing-key-file", "accounts.key",
		"--service-account-issuer", "https://"+address, "--service-cluster-ip-range", "10.96.0.0/24")
	cmd.Dir = dir
	process := startProcess(t, "kube-apiserver", cmd)

	// The level is enforced for pods. For their templates, it is a warning.
	s := &apiServer{dir: t.TempDir(), kubectl: fmt.Sprintf(`kubectl() {
		case "$1 $2" in "exec "* | "rollout status") return ;; esac # these wait for pods
		HOME=%s KUBECONFIG= %s --server https://%s --certificate-authority %[1]s/apiserver.crt \
			--token %[4]s --warnings-as-errors "$@"
	}`, dir, condaProgram(t, "kubectl", "kubernetes-client", kubernetesVersion), address, token)}
	run(t, "cp", "-r", filepath.Join(root, "deploy/kubernetes")+"/.", s.dir)

	awaitWhileRunning(t, process, func() string {
		said, _ := try(t, s.shell("kubectl get --raw /readyz; kubectl label --overwrite namespace default "+
			"pod-security.kubernetes.io/enforce=restricted pod-security.kubernetes.io/warn=restricted")...)
		return lacks(said, "labeled")
	})
	return s
}

func (s *apiServer) shell(script string) []string {
	return []string{"env", "-C", s.dir, "sh", "-ec", s.kubectl + "\n" + script}
}

// follow runs the commands below a heading of the manual.
func (s *apiServer) follow(t *testing.T, heading, image string) {
	t.Helper()
	run(t, s.shell("IMAGE="+image+"\n"+codeUnder(t, "deploy/containers.md", heading))...)
}

// templateFields returns a field of the pod templates of the nodes and of the store processes.
func (s *apiServer) templateFields(t *testing.T, field string) []string {
	t.Helper()
	const get = "kubectl get statefulset/kafkasync deployment/kafkasync-stores " +
		"-o jsonpath='{.items[*].spec.template.%s}'"
	return strings.Fields(run(t, s.shell(fmt.Sprintf(get, field))...))
}

func TestKubernetes_ManualsCommandsInstallUpgradeAndRestartAllPods(t *testing.T) {
	tier.Set(t, tier.Deploy)
	s := startAPIServer(t)
	expectImage := func(after, want string) {
		t.Helper()
		if got := s.templateFields(t, "spec.containers[*].image"); len(got) != 2 || got[0] != want || got[1] != want {
			t.Errorf("after %s: got the images %q, want %s twice", after, got, want)
		}
	}

	s.follow(t, "Kubernetes", "registry.test/kafkasync:v1")
	expectImage("the install", "registry.test/kafkasync:v1")

	s.follow(t, "Upgrading the pods", "registry.test/kafkasync:v2")
	expectImage("the upgrade", "registry.test/kafkasync:v2")

	run(t, s.shell("sed -i s/kafka:9092/broker:9092/ kafkasync.yaml")...)
	s.follow(t, "Changing the ConfigMap or the Secret", "")
	expectImage("a change of the ConfigMap", "registry.test/kafkasync:v2")
	assertContains(t, "the ConfigMap", run(t, s.shell("kubectl get configmap kafkasync -o yaml")...), "broker:9092")
	if got := s.templateFields(t, `metadata.annotations.kubectl\.kubernetes\.io/restartedAt`); len(got) != 2 {
		t.Errorf("got the restarts %q, want one of the nodes and one of the store processes", got)
	}

	// A server that accepts every pod would prove nothing.
	for _, file := range []string{"kafkasync.yaml", "stores.yaml"} {
		said, err := try(t, s.shell("sed /seccompProfile/d "+file+" | kubectl apply --dry-run=server -f -")...)
		if err == nil || !strings.Contains(said, `violate PodSecurity "restricted`) {
			t.Errorf("%s without a seccomp profile: got %v, %s, want a violation", file, err, said)
		}
	}
}
