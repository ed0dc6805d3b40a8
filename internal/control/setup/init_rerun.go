package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
	"github.com/kafkasync/kafkasync/source"
)

// loadExistingConfig loads the config file that an earlier 'kafkasync init' wrote. The file refers
// to an environment variable for the database password, and fails to load if that variable is
// unset. In that case the password is taken from the --database URL, if the URL has one.
func (i *Init) loadExistingConfig() (*config.Config, error) {
	cfg, err := config.Load(i.File)
	var d configDraft
	if !errors.As(err, new(config.Problems)) || d.setDatabase(i.URL) != nil || d.literalPassword == "" {
		return cfg, err
	}

	text, err := textfile.Read(i.File)
	if err != nil {
		return nil, fmt.Errorf("reading the config file: %w", err)
	}
	d.passwordEnvVar = i.passwordEnvVarName(&d)
	return config.Parse(i.File, text, d.lookupEnv)
}

// resumeEarlierInit writes the index mappings that an earlier init could not generate, and adds
// their paths to the config file. It returns nil if no mapping is missing, or if the flags ask for
// a new store or new tables.
func (i *Init) resumeEarlierInit(ctx context.Context) (*Result, error) {
	info, err := os.Stat(i.File)
	if err != nil || !info.Mode().IsRegular() || i.Store+i.Table+i.QueryFile+i.Index != "" || len(i.Tables) > 0 {
		return nil, nil //nolint:nilerr // checkCanCreateFile reports a file that cannot be examined
	}

	text, err := textfile.Read(i.File)
	if err != nil || !strings.Contains(string(text), commentedOutSettingsKey) {
		return nil, nil //nolint:nilerr // checkCanCreateFile reports that the file exists
	}

	cfg, err := i.loadExistingConfig()
	if err != nil {
		return nil, err
	}
	if stores := i.storesWithoutMapping(cfg, text); len(stores) > 0 {
		return i.writeMissingMappings(ctx, cfg, stores)
	}
	return nil, cfg.StoresProblem
}

// storesWithoutMapping returns the stores of an existing config file for which an earlier init
// could not write the mapping.
func (i *Init) storesWithoutMapping(cfg *config.Config, text []byte) (stores []*config.Store) {
	for n := range cfg.Stores {
		if s := &cfg.Stores[n]; pathForNewIndexMapping(s, i.File) != "" && settingsCommentRegexp(s).Match(text) {
			stores = append(stores, s)
		}
	}
	return stores
}

// commentedOutSettingsKey is the start of the commented-out line "# settings: NAME.json". init
// writes that line for a store while it cannot generate the store's index mapping.
const commentedOutSettingsKey = "# settings: "

func settingsCommentRegexp(s *config.Store) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^( +)` + commentedOutSettingsKey + regexp.QuoteMeta(s.Name) + `\.json\b`)
}

// findMatchingStore returns the store in cfg that matches init's flags, or nil.
func (i *Init) findMatchingStore(cfg *config.Config, s *draftStore) *config.Store {
	for n := range cfg.Stores {
		known := &cfg.Stores[n]
		_, table := source.SplitName(known.Table)

		// The flag's URL may contain ${VAR}, which is already expanded in the loaded config, so
		// compare both forms.
		url := known.Target.TextSetting("url")
		sameTarget := known.Target.Kind == s.Target && (url == s.URL || url == s.targetURL()) &&
			(s.Index == "" || s.Index == known.Target.TextSetting("index"))
		sameTable := (known.Table == s.Table || table == s.Table) && cmp.Or(i.Pipeline, known.Pipeline) == known.Pipeline
		sameEmbed := s.Embed == nil || len(known.Embed) > 0 && (s.Embed.ChunkSize == 0 || known.Embed[0].Chunk.Size > 0)

		if sameTarget && sameTable && sameEmbed && slices.Equal(strings.Fields(known.Query), strings.Fields(s.Query)) {
			return known
		}
	}
	return nil
}

// writeMissingMappings writes an index mapping file next to the config file for each of the stores
// that lacks one, and adds its path to the config file. The result lists the user's next steps.
func (i *Init) writeMissingMappings(ctx context.Context, cfg *config.Config, stores []*config.Store) (*Result, error) {
	findings, err := checkUnlessInterrupted(ctx, i.File, cfg)
	if err != nil {
		return nil, err
	}

	var summary, again string
	for _, s := range stores {
		path, err := writeIndexMappingFile(ctx, cfg, s, i.File)
		if err != nil {
			return nil, err
		}

		if path == "" {
			summary += fmt.Sprintf("%s already has the store %s, and was not changed\n", i.File, s.Name)
			if pathForNewIndexMapping(s, i.File) != "" {
				again = formatRerunInstruction(i.File)
			}
			continue
		}

		summary += fmt.Sprintf("wrote %s: the index mapping, which you can edit\n", path)
		if err := setMappingPathInConfig(i.File, s, path); err != nil {
			summary += fmt.Sprintf("%s was not changed (%v): add 'settings: %s' to the %s section of the store %s\n",
				i.File, err, path, s.Target.Kind, s.Name)
		} else {
			summary += fmt.Sprintf("updated %s: the store %s uses that mapping\n", i.File, s.Name)
		}
		summary += "if the node is already running, run 'kafkasync reload', which reindexes the store\n"
	}

	problems := errorsAndWarnings(findings)
	return &Result{
		Summary:  summary,
		Heading:  serverProblems,
		Problems: replaceSQLWithSeeBelow(problems),
		Next:     "Next:\n" + formatFixes(problems) + again + formatNextCommands(i.File, cfg.Cluster.Nodes, true),
	}, nil
}

// formatRerunInstruction returns the instruction to run init again once the user has granted the
// missing privileges.
func formatRerunInstruction(file string) string {
	return "  " + commandForFile("init", file) + "   # again, after the SQL: writes the index mapping\n"
}

// setMappingPathInConfig replaces the store's commented-out "# settings:" line in the config
// file with "settings: path", and changes no other line. It writes UTF-8.
func setMappingPathInConfig(file string, s *config.Store, path string) error {
	text, err := textfile.Read(file)
	if err != nil {
		return err
	}
	matches := settingsCommentRegexp(s).FindAllSubmatchIndex(text, 2)
	if len(matches) != 1 {
		return errors.New("the file has been edited")
	}

	if path, err = filepath.Abs(path); err != nil {
		return err
	}
	value, err := yamlPath(path)
	if err != nil {
		return err
	}
	edited := slices.Concat(text[:matches[0][3]], []byte("settings: "+value), text[matches[0][1]:])

	// The line that was just replaced could belong to another store, if the user has rearranged the
	// file. Parse the edited text to confirm that this store now has the path.
	cfg, err := config.Parse(file, edited, func(name string) (string, bool) { return cmp.Or(os.Getenv(name), "unset"), true })
	if err != nil || !slices.ContainsFunc(cfg.Stores, func(other config.Store) bool {
		return other.Name == s.Name && other.Target.TextSetting("settings") == path
	}) {
		return errors.New("the file has been edited")
	}
	return replaceFile(file, edited)
}

// replaceFile replaces the content of a file atomically, and keeps its mode and its owner.
func replaceFile(file string, content []byte) error {
	file, err := filepath.EvalSymlinks(file)
	if err != nil {
		return err
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(filepath.Dir(file), ".kafkasync-*")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // a no-op after a successful rename

	_, err = f.Write(content)
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && err == nil {
		err = f.Chown(int(owner.Uid), int(owner.Gid))
	}
	if err := errors.Join(err, f.Chmod(info.Mode().Perm()), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), file)
}
