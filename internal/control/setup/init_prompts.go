package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

const (
	// onlyTopics is the prompt answer that selects Kafka topics only, without a store.
	onlyTopics = "topics"
	// embeddedKafka is the value of the --brokers flag that selects the embedded broker.
	embeddedKafka = "embedded"
	// localKafka is the default of --brokers.
	localKafka = "127.0.0.1:9092"
	// noQuery is the default answer when init asks for the file with the store's query. It means
	// that there is no query, and each document is a whole table row.
	noQuery = "none"
)

// askForStore asks whether the user wants a store, and prompts for the store settings that no flag
// provides. It asks nothing if --tables is given without store flags, or if --store and --table are
// both given.
func (i *Init) askForStore(ctx context.Context) (err error) {
	wantsStore := i.Store != "" || i.Table != "" || i.QueryFile != "" || i.Index != ""
	if i.Ask == nil || !wantsStore && len(i.Tables) > 0 || i.Store != "" && i.Table != "" {
		return nil
	}
	if i.Store == "" {
		if i.Store, err = i.askForTarget(ctx); err != nil || i.Store == "" {
			return err
		}
	}
	if i.Table == "" {
		if i.Table, err = i.Ask.Text(ctx, "Root table (one document per row)", ""); err != nil {
			return err
		}
	}
	name, _, _ := strings.Cut(i.Store, "=")
	if kind, _ := targets.Find(name); i.QueryFile != "" || kind.IDsOnly {
		return nil
	}
	file, err := i.Ask.Text(ctx, "File with the SELECT that builds the documents; by default, a document is the whole row", noQuery)
	if file != noQuery {
		i.QueryFile = file
	}
	return err
}

// askForTarget prompts for the store's target, and returns it as a --store value. It returns "" if
// the user wants only Kafka topics.
func (i *Init) askForTarget(ctx context.Context) (string, error) {
	var menu strings.Builder
	for _, kind := range targets.All() {
		fmt.Fprintf(&menu, "  %-14s %s\n", kind.Name, kind.Purpose)
	}
	question := fmt.Sprintf("What should be kept in sync with the database?\n%s  %-14s only Kafka topics, for your own consumers\nYour choice",
		&menu, onlyTopics)
	for {
		answer, err := i.Ask.Text(ctx, question, targets.Names()[0])
		if answer = strings.ToLower(answer); err != nil || answer == onlyTopics {
			return "", err
		}
		if kind, ok := targets.Find(answer); ok {
			url, err := i.Ask.Text(ctx, "URL of the target", kind.LocalURL)
			return kind.Name + "=" + url, err
		}
		question = "Choose one of " + strings.Join(append(targets.Names(), onlyTopics), ", ")
	}
}

// chooseKafkaBrokers sets i.Brokers if --brokers was not given. The default is localBroker. If init
// is creating a store and nothing listens at that address, the default is the embedded broker
// instead, unless the store's target or --kafka-config needs a real Kafka.
func (i *Init) chooseKafkaBrokers(ctx context.Context, store *draftStore, localBroker string) (err error) {
	if i.Brokers == "" {
		defaultValue, question := localBroker, "Kafka broker (HOST:PORT)"
		if kind, _ := targets.Find(cmp.Or(store, &draftStore{}).Target); store != nil && !kind.IDsOnly && len(i.Properties) == 0 {
			question = "Kafka: a broker's HOST:PORT, or 'embedded' for the built-in broker (single node only)"
			if !isListening(ctx, localBroker) {
				defaultValue = embeddedKafka
			}
		}
		if i.Brokers = defaultValue; i.Ask != nil {
			i.Brokers, err = i.Ask.Text(ctx, question, defaultValue)
		}
	}
	if i.Brokers == embeddedKafka && len(i.Properties) > 0 {
		return usageErrorf("--kafka-config cannot be used with the embedded broker")
	}
	return err
}

func isListening(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
	return err == nil && conn.Close() == nil
}

// addRerunCommandToError wraps err with a command line that reruns init with the user's answers as
// flags. The argument `before` holds the flags as they were before the prompts.
func (i *Init) addRerunCommandToError(err error, before *Init) error {
	if err == nil || i.Ask == nil || errors.Is(err, context.Canceled) || i.commandLine() == before.commandLine() {
		return err
	}
	return &AnswersError{Err: err, Command: i.commandLine()}
}

// AnswersError is the error of an init that failed after the user had answered its prompts.
type AnswersError struct {
	Err     error
	Command string // repeats init with the answers, but without a password
}

func (e *AnswersError) Error() string { return e.Err.Error() }
func (e *AnswersError) Unwrap() error { return e.Err }

// commandLine returns the command line of init with these flags.
func (i *Init) commandLine() string {
	var database configDraft
	if database.setDatabase(i.URL) != nil {
		database.URL = "" // omit an unparsable URL, which may contain a password
	} else if db, _ := dburl.Parse(database.URL); db.Validate() != nil && !strings.Contains(database.URL, "${") {
		database.URL = "" // so may an invalid one
	}
	store := i.Store
	if _, url, _ := strings.Cut(store, "="); holdsPassword(url) {
		store = ""
	}
	embed := i.Embed
	if _, url, _ := strings.Cut(embed, "="); urlPassword.MatchString(url) {
		embed = ""
	}
	flags := [][2]string{
		{"store", store},
		{"index", i.Index},
		{"table", i.Table},
		{"query", i.QueryFile},
		{"embed", embed},
		{"embed-model", i.EmbedModel},
		{"database", database.URL},
		{"password-env", i.PasswordVariable},
		{"password-file", i.PasswordFile},
		{"brokers", i.Brokers},
		{"tables", strings.Join(i.Tables, ",")},
		{"pipeline", i.Pipeline},
		{"data-dir", i.DataDir},
		{"listen", i.Listen},
		{"config", i.File},
	}
	if _, err := parseKafkaProperties(i.Properties); err == nil { // omit invalid properties, which may contain a secret
		for _, p := range i.Properties {
			flags = append(flags, [2]string{"kafka-config", p})
		}
	}
	words := []string{"kafkasync", "init"}
	for _, f := range flags {
		if f[1] != "" && !slices.Contains([][2]string{{"config", LocalFile}, {"listen", DefaultListen}}, f) {
			words = append(words, "--"+f[0], shellQuote(f[1]))
		}
	}
	if i.EmbedChunks {
		words = append(words, "--embed-chunks")
	}
	return strings.Join(words, " ")
}

var shellSafe = regexp.MustCompile(`^[A-Za-z0-9_./:@=,+%-]+$`)

func shellQuote(text string) string {
	if shellSafe.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
