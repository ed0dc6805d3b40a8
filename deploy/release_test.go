package deploy_test

import "testing"

const workflow = ".github/workflows/release.yml"

// An older image would reject config keys that the manual and init use.
func TestRelease_ManifestsUseImageOfNewestRelease(t *testing.T) {
	image := onlyMatch(t, `^  IMAGE: (.*)$`, read(t, workflow))
	release := onlyMatch(t, `\A(?s:.*?)^\| (v[0-9.]+) \|`, read(t, "docs/internals/stored-formats.md"))
	for _, file := range []string{"deploy/kubernetes/kafkasync.yaml", "deploy/kubernetes/stores.yaml"} {
		if got := onlyMatch(t, `image: (.*)$`, read(t, file)); got != image+":"+release {
			t.Errorf("%s: got %s, want %s:%s", file, got, image, release)
		}
	}
}

func TestReleaseWorkflow_UsesSameImageAsDockerfileBuildStage(t *testing.T) {
	got := onlyMatch(t, `^    container: (.*)$`, read(t, workflow))
	want := onlyMatch(t, `^FROM (.*) AS build$`, read(t, "Dockerfile"))
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
