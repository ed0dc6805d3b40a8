package setup

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

func TestCheckUnit_FindsWhatTheServiceLacks(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("OF_THE_SHELL", "hunter2")
	environment := filepath.Join(dir, "environment")
	if err := os.WriteFile("q.sql", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	unit := systemd.ParseUnit(nodeUnit, "DynamicUser=yes\nProtectSystem=strict\nStateDirectory=k\n"+
		"WorkingDirectory=/var/lib/k\n"+
		"Environment=OF_THE_UNIT=x\nEnvironmentFiles="+environment+" (ignore_errors=yes)\n")
	file := func(path string) config.Config {
		return config.Config{Inputs: config.Inputs{Files: []config.FileInput{{Key: "k", Path: path}}}}
	}
	variable := func(name string) config.Config {
		return config.Config{Inputs: config.Inputs{Variables: []string{name}}}
	}

	tests := map[string]struct {
		cfg         config.Config
		environment string
		want        string // in the only warning; "" for none
	}{
		"a relative path":   {file("q.sql"), "", "relative paths start at /var/lib/k"},
		"a word":            {file("system"), "", ""},
		"a private file":    {file(filepath.Join(dir, "q.sql")), "", "its user has no access"},
		"another data_dir":  {config.Config{DataDir: "/srv/k"}, "", "cannot write to data_dir /srv/k"},
		"its data_dir":      {config.Config{DataDir: "/var/lib/k"}, "", ""},
		"the same value":    {variable("OF_THE_SHELL"), "OF_THE_SHELL='hunter2'", ""},
		"another value":     {variable("OF_THE_SHELL"), "OF_THE_SHELL=hunter3", "another value for OF_THE_SHELL"},
		"only in the shell": {variable("OF_THE_SHELL"), "", "lacks the environment variable OF_THE_SHELL"},
		"in the unit":       {variable("OF_THE_UNIT"), "", ""},
		"export":            {config.Config{}, "\nexport A=hunter2", "ignores line 2"},
		"a comment":         {config.Config{}, "A=hunter2 # old", "follows the value of A"},
		"no node in a cluster": {
			config.Config{Cluster: config.Cluster{Nodes: make([]config.Node, 3)}},
			"", "KAFKASYNC_NODE",
		},
	}
	for name, tt := range tests {
		if err := os.WriteFile(environment, []byte(tt.environment), 0o600); err != nil {
			t.Fatal(err)
		}

		got := slices.DeleteFunc(checkUnit(unit, &tt.cfg), func(f kafkasync.Finding) bool {
			return f.Severity == kafkasync.SeverityOK
		})

		switch {
		case tt.want == "" && len(got) == 0:
		case tt.want == "" || len(got) != 1 || !strings.Contains(got[0].What, tt.want):
			t.Errorf("%s: got %+v, want %q", name, got, tt.want)
		case strings.Contains(got[0].What+got[0].Fix, "hunter"):
			t.Errorf("%s: got %+v, want no value in it", name, got)
		}
	}
}

func TestWriteNewFile_IgnoresUmask(t *testing.T) {
	file := filepath.Join(t.TempDir(), "products.json")
	defer syscall.Umask(syscall.Umask(0o077))

	if err := writeNewFile(file, "{}", 0o644); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(file); err != nil || info.Mode() != 0o644 {
		t.Errorf("got %v, %v, want the mode 0644", info, err)
	}
}
