package examples_test

import (
	"bytes"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestWagtailBlog_StoreTakesOverLiveIndex(t *testing.T) {
	tier.Set(t, tier.Examples)
	requirements := readFile(t, "wagtail-blog/requirements.txt")
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-wagtail", requirements)
	if err != nil {
		t.Fatal(err)
	}

	p := newProject(t, "wagtail-blog")
	if err := p.postgres.CreateDatabase(t.Context(), p.database); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := p.postgres.DropDatabase(t.Context(), p.database); err != nil { // with its slot
			t.Error(err)
		}
	}()

	p.env = append(p.env, "STORE_TOKEN=fedcba9876543210",
		"KAFKASYNC_LISTEN="+devtest.FreeAddress(t), "KAFKASYNC_TOKEN=0123456789abcdef")
	if output := p.run(t, python, "manage.py", "test", "blog.takeover"); !bytes.Contains(output, []byte("Ran 1 test")) {
		t.Error("got no test run, want one")
	}
}
