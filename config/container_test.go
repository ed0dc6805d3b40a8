package config_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

// The area deploy tests a read-only working directory, which needs a mount.
func TestDataDir_StaysWhereStateIsInContainer(t *testing.T) {
	tests := map[string]struct {
		existing []string
		want     string
	}{
		"no state":                 {nil, "./data"},
		"state beside config file": {[]string{"data"}, "./data"},
		"state in the volume":      {[]string{"volume/data"}, "volume/data"},
		"both":                     {[]string{"data", "volume/data"}, "./data"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			t.Setenv(config.VolumeVariable, "volume")
			if err := os.WriteFile("k.yaml", []byte(minimal), 0o600); err != nil {
				t.Fatal(err)
			}
			for _, dir := range tt.existing {
				if err := os.MkdirAll(filepath.Join(dir, "a"), 0o700); err != nil {
					t.Fatal(err)
				}
			}

			c, err := config.Load("k.yaml")
			if err != nil {
				t.Fatal(err)
			}

			expect(t, "data_dir", c.DataDir, tt.want)
		})
	}
}
