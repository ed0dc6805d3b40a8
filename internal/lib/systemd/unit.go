package systemd

import (
	"context"
	"fmt"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
)

// Unit holds the settings of a service, with its drop-ins applied.
type Unit struct {
	Name     string
	settings map[string][]string
}

// Show asks the running systemd for a unit. A unit that does not exist has no command.
func Show(ctx context.Context, name string) (Unit, error) {
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--", name).Output()
	if err != nil {
		return Unit{}, fmt.Errorf("running systemctl show %s: %w", name, err)
	}
	return ParseUnit(name, string(out)), nil
}

// ParseUnit reads the output of systemctl show.
func ParseUnit(name, shown string) Unit {
	u := Unit{Name: name, settings: map[string][]string{}}
	for line := range strings.Lines(shown) {
		key, value, _ := strings.Cut(line, "=")
		u.settings[key] = append(u.settings[key], strings.Fields(value)...)
	}
	return u
}

func (u Unit) setting(key string) string { return strings.Join(u.settings[key], " ") }

// Command returns the unit's ExecStart, as systemctl shows it.
func (u Unit) Command() string { return u.setting("ExecStart") }

// WorkingDirectory returns the directory at which the service's relative paths start.
func (u Unit) WorkingDirectory() string {
	if dir := strings.TrimLeft(u.setting("WorkingDirectory"), "!-"); dir != "" {
		return dir
	}
	return "/"
}

// EnvironmentFiles returns the paths of the unit's environment files. Later ones take precedence.
func (u Unit) EnvironmentFiles() (paths []string) {
	for _, word := range u.settings["EnvironmentFiles"] {
		if strings.HasPrefix(word, "/") { // as opposed to (ignore_errors=yes)
			paths = append(paths, word)
		}
	}
	return paths
}

// Sets reports whether the unit itself gives the service a variable.
func (u Unit) Sets(variable string) bool {
	for _, word := range slices.Concat(u.settings["Environment"], u.settings["PassEnvironment"]) {
		if name, _, _ := strings.Cut(strings.TrimPrefix(word, `"`), "="); name == variable {
			return true
		}
	}
	return false
}

// identity is the user and the groups of a service, by number.
type identity struct {
	uid    string // "" for a dynamic user that does not exist now
	groups []string
}

func (u Unit) identity() (id identity) {
	name := u.setting("User")
	if name == "" && u.setting("DynamicUser") != "yes" {
		return identity{uid: "0"}
	}

	id.uid = name
	if account, err := user.Lookup(name); err == nil {
		id.uid = account.Uid
		id.groups, _ = account.GroupIds() // without them, the service seems to have less access
	}

	for _, name := range slices.Concat(u.settings["Group"], u.settings["SupplementaryGroups"]) {
		if group, err := user.LookupGroup(name); err == nil {
			id.groups = append(id.groups, group.Gid)
		} else if _, err := strconv.Atoi(name); err == nil {
			id.groups = append(id.groups, name)
		}
	}
	return id
}
