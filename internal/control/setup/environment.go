package setup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

const (
	// environmentFile holds the variables of the systemd units.
	environmentFile = "/etc/kafkasync/environment"
	// NodeVariable is the environment variable that selects a node of the config file.
	NodeVariable = "KAFKASYNC_NODE"
)

func isInstalledFile(file string) bool {
	path, err := filepath.Abs(file)
	return err == nil && path == InstalledFile
}

// LoadServiceEnvironment sets the variables of the service that this process lacks, if file is the
// service's config file. Drivers and cloud SDKs read variables too, so a lookup for ${NAME} would
// not suffice.
func LoadServiceEnvironment(file string) error {
	if !isInstalledFile(file) {
		return nil
	}

	// Only root may read the file. Other users need no variable for most commands.
	text, _ := os.ReadFile(environmentFile)
	for name, value := range systemd.ParseEnvironment(string(text)).Variables {
		if _, set := os.LookupEnv(name); set {
			continue
		}
		if err := os.Setenv(name, value); err != nil {
			return fmt.Errorf("setting the variable %s of %s: %w", name, environmentFile, err)
		}
	}
	return nil
}

// MentionEnvironmentFile corrects the advice for missing variables in the error of loading a config
// file, if that is the service's config file. Setting them in a shell would not help the service.
func MentionEnvironmentFile(err error, file string) error {
	if _, statErr := os.Stat(environmentFile); statErr != nil || !isInstalledFile(file) {
		return err
	}

	problems, _ := errors.AsType[config.Problems](err)
	for i, p := range problems {
		if p.UnsetVariable {
			problems[i].Fix = "as root, set the variable in " + environmentFile + ", as NAME='value' without export"
		}
	}
	return err
}
