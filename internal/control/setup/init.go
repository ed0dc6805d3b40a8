package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
)

// The default paths of the config file.
const (
	LocalFile     = "kafkasync.yaml"                // in the working directory
	InstalledFile = "/etc/kafkasync/kafkasync.yaml" // used by the distribution packages
)

// DefaultListen is the default of --listen.
const DefaultListen = "127.0.0.1:7480"

// Init holds the flags of init.
type Init struct {
	File, DataDir, Listen string
	Nodes                 []string // the hosts of a cluster

	// The pipeline.
	Pipeline                            string
	URL, PasswordVariable, PasswordFile string
	Tables                              []string
	Cascades                            string // the value of the key, or "" to leave it out

	// Kafka.
	Brokers     string
	Properties  []string
	TopicPrefix string

	// The store.
	Store, Table, QueryFile, Index string
	Tenants                        string
	Except                         []string
	Embed, EmbedModel              string
	EmbedChunks                    bool

	Ask Prompter // nil without a terminal

	offersOptions bool   // init also asks for the values that have a default
	typedPassword string // the database password, if the user has typed it
	lastProblem   string // why the last rejected answer failed
	attempts      int    // how many answers in a row have failed for that reason
}

// Prompter prompts the user for the values that no flag provides.
type Prompter interface {
	// Text prompts for a line. An empty line selects defaultValue.
	Text(ctx context.Context, question, defaultValue string) (string, error)
	// Secret asks for a line that is not echoed. It may be empty.
	Secret(ctx context.Context, question string) (string, error)
	// Reject tells the user what is wrong with the last answer.
	Reject(problem error)
}

// UsageError is the error for an invalid flag or answer.
type UsageError struct{ error }

func (e UsageError) Unwrap() error { return e.error }

func usageErrorf(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// Run executes 'kafkasync init', which normally writes a new config file. If the file exists and
// the flags describe a new store, Run returns the lines that the user should add. If the file
// exists and the flags describe no new store, Run writes the index mappings that an earlier init
// could not generate.
func (i *Init) Run(ctx context.Context) (*Result, error) {
	flags := *i
	result, err := i.run(ctx)
	return result, i.addRerunCommandToError(err, &flags)
}

func (i *Init) run(ctx context.Context) (*Result, error) {
	if result, err := i.resumeEarlierInit(ctx); result != nil || err != nil {
		return result, err
	}

	// Flags that describe a whole config file need no question.
	i.offersOptions = i.Ask != nil && (i.URL == "" || i.Brokers == "" || i.hasStoreQuestions())
	if err := i.interview(ctx); err != nil {
		return nil, err
	}
	store, err := i.parseStoreFlags()
	if err != nil {
		return nil, err
	}
	if _, err := os.Lstat(i.File); err == nil && store != nil {
		return i.instructionsForAddingStore(ctx, store)
	}

	if err := checkCanCreateFile(i.File); err != nil {
		return nil, err
	}
	d, err := i.newDraft(ctx, store)
	if err != nil {
		return nil, err
	}
	if err := i.chooseTables(ctx, d, store); err != nil {
		return nil, err
	}

	cfg, findings, err := d.check(ctx, i.File)
	if err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(findings, func(f Finding) bool { return f.ID == finding.Brokers && isError(f.Finding) }); at >= 0 {
		return nil, configNotWrittenError(findings[at].Finding)
	}

	if err := d.writeMappingForNewStore(ctx, cfg, i.File); err != nil {
		return nil, err
	}
	text, err := d.renderYAML()
	if err != nil {
		return nil, err
	}
	if err := writeNewFile(i.File, text, d.fileMode()); err != nil {
		return nil, err
	}
	return d.buildResult(i.File, findings), nil
}

// check parses the draft, and inspects the servers that it names.
func (d *configDraft) check(ctx context.Context, file string) (*config.Config, []Finding, error) {
	cfg, err := d.parse(file)
	if err != nil {
		return nil, nil, err
	}

	check := checkUnlessInterrupted
	if len(d.Nodes) > 0 {
		check = checkNewCluster
	}
	findings, err := check(ctx, file, cfg)
	return cfg, findings, err
}

// checkUnlessInterrupted is CheckFile, but fails if ctx has ended: the findings are then wrong.
func checkUnlessInterrupted(ctx context.Context, file string, cfg *config.Config) ([]Finding, error) {
	findings, err := CheckFile(ctx, file, cfg)
	if err == nil && ctx.Err() != nil {
		return nil, fmt.Errorf("inspecting the servers: interrupted: %w", context.Cause(ctx))
	}
	return findings, err
}

// chooseTables lists the database's tables, chooses those to publish, and adds table rules for them
// to the draft config. If the user has asked for a store (store != nil), it adds that store to the
// draft too.
func (i *Init) chooseTables(ctx context.Context, d *configDraft, store *draftStore) error {
	found, err := d.listTables(ctx)
	if err != nil {
		return err
	}

	if store != nil {
		if err := store.qualifyTableAndDeriveName(d.defaultSchema(), found.tables); err != nil {
			return err
		}
		found.ofStore = store.Table

		if len(i.Tables) == 0 && i.TopicPrefix != "" {
			return usageErrorf("--topic-prefix needs --tables, because a store's own topics have fixed names")
		}
		if len(i.Tables) == 0 { // the store needs no rules
			schema, _ := source.SplitName(store.Table)
			d.Pipeline = cmp.Or(d.Pipeline, pipelineName(schema))
			return d.addStore(ctx, store, i.File, found)
		}
	}

	patterns, err := i.chooseTablePatterns(ctx, d, found)
	if err != nil {
		return err
	}
	if err := i.chooseTopicPrefix(ctx, d); err != nil {
		return err
	}

	d.createTableRules(found, patterns)
	if store == nil {
		return nil
	}
	return d.addStore(ctx, store, i.File, found)
}

// chooseTablePatterns returns the patterns of the tables to capture.
func (i *Init) chooseTablePatterns(ctx context.Context, d *configDraft, found catalog) ([]string, error) {
	all := d.patternsForAllTables(found.tables)
	switch {
	case len(i.Tables) > 0:
		return i.Tables, validateTablePatterns(i.Tables)
	case len(found.tables) == 0 || i.Ask == nil:
		return all, nil
	}

	err := i.askForTablePatterns(ctx, found.tables, all)
	return i.Tables, err
}

func validateTablePatterns(patterns []string) error {
	for _, pattern := range patterns {
		if err := route.ValidateTablePattern(pattern); err != nil {
			return usageErrorf("invalid table pattern %q: %w; use the form SCHEMA.TABLE, such as public.*", pattern, err)
		}
	}
	return nil
}

// checkCanCreateFile returns an error if the file exists, or cannot be created because its
// directory is missing.
func checkCanCreateFile(file string) error {
	if _, err := os.Lstat(file); err == nil {
		return fmt.Errorf("%s already exists, and init never overwrites a file: move the file away, or choose another path with -c FILE", file)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("looking for %s: %w", file, err)
	}

	if _, err := os.Stat(filepath.Dir(file)); err != nil {
		return fmt.Errorf("checking the directory of %s: %w", file, err)
	}
	return nil
}

// writeNewFile gives the file its mode whatever the umask is, because the service or the container
// reads it as another user.
func writeNewFile(file, text string, mode fs.FileMode) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return fmt.Errorf("writing the config file: %w", err)
	}

	_ = f.Chmod(mode) // fails only on a file system without modes, such as some shared folders
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("writing the config file: %w", err)
	}
	return nil
}

// configNotWrittenError returns the error "the config file was not written". f is the finding that
// says why init cannot inspect a server.
func configNotWrittenError(f kafkasync.Finding) error {
	fault := &kafkasync.Fault{Class: kafkasync.Stop, What: f.What, Fix: f.Fix}
	if f.Why != "" {
		fault.Err = errors.New(f.Why)
	}
	return fmt.Errorf("the config file was not written: %w", fault)
}

// newDraft returns a draft with the settings that need no inspection of the servers.
func (i *Init) newDraft(ctx context.Context, store *draftStore) (d *configDraft, err error) {
	if i.URL == "" {
		return nil, usageErrorf("no database given, and no terminal to prompt on: use --database URL")
	}

	d = &configDraft{DataDir: i.DataDir, Listen: i.Listen, Pipeline: i.Pipeline, Cascades: i.Cascades}
	if err := d.setDatabase(i.URL); err != nil {
		return nil, err
	}
	if err := i.chooseDatabasePasswordSource(d); err != nil {
		return nil, err
	}

	if err := i.chooseKafkaBrokers(ctx, store, localKafka); err != nil {
		return nil, err
	}
	if i.Brokers != embeddedKafka {
		d.Brokers = strings.Split(i.Brokers, ",")
	}
	if d.Properties, err = parseKafkaProperties(i.Properties); err != nil {
		return nil, err
	}
	if err := i.chooseNodes(ctx, d); err != nil {
		return nil, err
	}

	if d.DataDir == "" {
		d.DataDir = "./data"
		if isUnderEtc(i.File) {
			d.DataDir = "/var/lib/kafkasync" // the path that the systemd unit uses
		}
	}
	d.setAdminToken()
	return d, nil
}

// chooseDatabasePasswordSource chooses the variable or file from which the config file will read
// the password.
func (i *Init) chooseDatabasePasswordSource(d *configDraft) error {
	d.passwordEnvVar = i.passwordEnvVarName(d)
	set := os.Getenv(d.passwordEnvVar) != ""
	switch {
	case i.PasswordFile != "":
		path, err := filepath.Abs(i.PasswordFile)
		if err != nil {
			return fmt.Errorf("locating the password file: %w", err)
		}
		d.Password = "${file:" + path + "}"
		d.literalPassword = ""
		return nil
	case d.passwordInURL && d.literalPassword == "" && i.PasswordVariable == "": // a ${...} reference has it already
		return nil
	case !set && i.PasswordVariable != "":
		return usageErrorf("the environment variable %s (from --password-env) is not set, or is empty", i.PasswordVariable)
	}

	d.literalPassword = cmp.Or(d.literalPassword, i.typedPassword)
	if set || d.literalPassword != "" {
		d.Password = "${" + d.passwordEnvVar + "}"
	}
	return nil
}

func (i *Init) passwordEnvVarName(d *configDraft) string {
	return cmp.Or(i.PasswordVariable, map[string]string{"postgres": "PGPASSWORD"}[d.Kind], "MYSQL_PASSWORD")
}
