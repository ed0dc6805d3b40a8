package deploy_test

import "testing"

const workflow = ".github/workflows/release.yml"

func TestTheManifestsPullTheImageThatAReleasePushes(t *testing.T) {
	image := one(t, `^  IMAGE: (.*)$`, read(t, workflow))
	release := one(t, `image: .*:(.*)$`, read(t, "deploy/kubernetes/kafkasync.yaml"))
	for _, file := range []string{"deploy/kubernetes/kafkasync.yaml", "deploy/kubernetes/stores.yaml"} {
		if got := one(t, `image: (.*)$`, read(t, file)); got != image+":"+release {
			t.Errorf("%s: got %s, want %s:%s", file, got, image, release)
		}
	}
}

func TestThePackagesAreBuiltWhereTheImageIs(t *testing.T) {
	if got, want := one(t, `^    container: (.*)$`, read(t, workflow)), one(t, `^FROM (.*) AS build$`, read(t, "Dockerfile")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
