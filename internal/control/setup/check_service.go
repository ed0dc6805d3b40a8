package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

const (
	nodeUnit   = "kafkasync.service"
	storesUnit = "kafkasync-stores.service"
)

// CheckFile is Check for the config in a file. If systemd has units that run this file, it also
// finds what they would lack: they have another user, directory and environment than this process.
func CheckFile(ctx context.Context, file string, cfg *config.Config) ([]Finding, error) {
	var ofUnits []kafkasync.Finding
	for _, unit := range unitsThatRun(ctx, file, cfg) {
		if unit.Name == nodeUnit {
			cfg = withDataDirOfUnit(*cfg, unit)
		}
		for _, f := range checkUnit(unit, cfg) {
			ofUnits = slicesx.AppendNew(ofUnits, f) // the units share the environment file
		}
	}

	findings, err := Check(ctx, cfg)
	return append(inPipeline("", ofUnits), findings...), err
}

// unitsThatRun returns the units that the config needs, as far as they exist and run the file.
func unitsThatRun(ctx context.Context, file string, cfg *config.Config) (units []systemd.Unit) {
	if !isInstalledFile(file) {
		return nil
	}

	names := []string{nodeUnit}
	if len(cfg.Cluster.Nodes) > 1 && len(cfg.Stores) > 0 {
		names = append(names, storesUnit)
	}
	for _, name := range names {
		// Without systemd, as in a container, there is no unit to check.
		if unit, err := systemd.Show(ctx, name); err == nil && strings.Contains(unit.Command(), InstalledFile) {
			units = append(units, unit)
		}
	}
	return units
}

// withDataDirOfUnit resolves a relative data_dir as the service has done. Otherwise the check would
// miss the node's state, and take its replication slot for a stranger's.
func withDataDirOfUnit(cfg config.Config, unit systemd.Unit) *config.Config {
	dir := filepath.Join(unit.WorkingDirectory(), cfg.DataDir)
	if _, err := os.Stat(dir); err == nil && !filepath.IsAbs(cfg.DataDir) {
		cfg.DataDir = dir
	}
	return &cfg
}

func checkUnit(unit systemd.Unit, cfg *config.Config) []kafkasync.Finding {
	return append(checkUnitFiles(unit, cfg), checkUnitVariables(unit, cfg)...)
}

const serviceWouldFail = "the service would fail, although this command works"

func checkUnitFiles(unit systemd.Unit, cfg *config.Config) (found []kafkasync.Finding) {
	if unit.Name == nodeUnit && filepath.IsAbs(cfg.DataDir) && !unit.MayWrite(cfg.DataDir) {
		found = append(found, finding.Warning(finding.ServiceFiles,
			fmt.Sprintf("%s cannot write to data_dir %s", unit.Name, cfg.DataDir),
			serviceWouldFail, "set data_dir to /var/lib/kafkasync, and move any state there"))
	}

	for _, file := range cfg.Inputs.Files {
		onlyNodesRead := strings.HasPrefix(file.Key, "cluster.tls.") || file.Key == "http.tls.key"
		if onlyNodesRead && unit.Name != nodeUnit {
			continue
		}

		if why, fix := whyUnitCannotRead(unit, file.Path); why != "" {
			what := fmt.Sprintf("%s cannot read %s (%s): %s", unit.Name, file.Path, file.Key, why)
			found = append(found, finding.Warning(finding.ServiceFiles, what, serviceWouldFail, fix))
		}
	}

	if len(found) == 0 {
		return []kafkasync.Finding{finding.OK(finding.ServiceFiles,
			unit.Name+" has access to the files that the config file names")}
	}
	return found
}

// whyUnitCannotRead returns two empty strings if the service can read the file.
func whyUnitCannotRead(unit systemd.Unit, path string) (why, fix string) {
	if !filepath.IsAbs(path) {
		_, here := os.Stat(path) // some settings also take words, such as sslrootcert=system
		_, there := os.Stat(filepath.Join(unit.WorkingDirectory(), path))
		if here != nil || there == nil {
			return "", ""
		}
		return "its relative paths start at " + unit.WorkingDirectory(), "write the absolute path"
	}

	obstacle := unit.ObstacleToReading(path)
	switch {
	case obstacle == nil:
		return "", ""
	case obstacle.Hidden:
		return "the unit hides " + obstacle.Path, "move the file to " + filepath.Dir(InstalledFile)
	}

	return "its user has no access to " + obstacle.Path,
		fmt.Sprintf("unless the file holds a secret: chmod o+rX %s\n"+
			"otherwise give access to a group, and add that group to the unit's SupplementaryGroups: "+
			"see deploy/README.md#files-with-secrets", quote.Shell(obstacle.Path))
}

// checkUnitVariables compares the environment of the service with that of this process. It never
// shows a value.
func checkUnitVariables(unit systemd.Unit, cfg *config.Config) (found []kafkasync.Finding) {
	variables := map[string]string{}
	for _, path := range unit.EnvironmentFiles() {
		text, err := os.ReadFile(path) // not textfile: systemd knows no byte order mark either
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return []kafkasync.Finding{finding.Warning(finding.ServiceVariables,
				"the variables of the service cannot be checked: "+err.Error(),
				"the service may lack a variable that this command has", "run the command as root")}
		}

		env := systemd.ParseEnvironment(string(text))
		maps.Copy(variables, env.Variables)
		found = append(found, checkEnvironmentSyntax(path, env)...)
	}

	needed := slices.Clone(cfg.Inputs.Variables)
	if unit.Name == nodeUnit && len(cfg.Cluster.Nodes) > 1 && !strings.Contains(unit.Command(), "--node") {
		needed = slicesx.AppendNew(needed, NodeVariable)
	}

	for _, name := range needed {
		value, inFile := variables[name]
		own, inProcess := os.LookupEnv(name)
		switch {
		case !inFile && !unit.Sets(name):
			found = append(found, finding.Warning(finding.ServiceVariables, "the service lacks the environment variable "+name,
				serviceWouldFail, fmt.Sprintf("add the line %s='...' to %s", name, environmentFile)))
		case inFile && inProcess && value != own:
			found = append(found, finding.Warning(finding.ServiceVariables,
				"the service has another value for "+name+" than this command",
				"the value of the service was not checked", fmt.Sprintf("unset %s, and run the command again", name)))
		}
	}

	if len(found) == 0 {
		return []kafkasync.Finding{finding.OK(finding.ServiceVariables,
			unit.Name+" has the environment variables that the config file needs")}
	}
	return found
}

// checkEnvironmentSyntax finds the lines that work in a shell, but not in systemd.
func checkEnvironmentSyntax(path string, env systemd.Environment) (found []kafkasync.Finding) {
	for _, line := range env.Ignored {
		found = append(found, finding.Warning(finding.ServiceVariables,
			fmt.Sprintf("systemd ignores line %d of %s", line, path),
			"the line sets no variable, and systemd may copy it to the journal", "write NAME='value', without export"))
	}

	for _, name := range env.Commented {
		found = append(found, finding.Warning(finding.ServiceVariables,
			fmt.Sprintf("in %s, a # follows the value of %s", path, name),
			"systemd takes a comment there for a part of the value", "move the comment to a line of its own, or quote the whole value"))
	}
	return found
}
