package setup

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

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

// printableDatabaseURL returns a database URL without its password. It returns "" for an invalid
// URL, which may have a password anywhere.
func printableDatabaseURL(address string) string {
	var d configDraft
	if d.setDatabase(address) != nil {
		return ""
	}
	if db, _ := dburl.Parse(d.URL); db.Validate() != nil && !strings.Contains(d.URL, "${") {
		return ""
	}
	return d.URL
}

// commandLine returns the command line of init with these flags.
func (i *Init) commandLine() string {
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
		{"tenants", i.Tenants},
		{"except", strings.Join(i.Except, ",")},
		{"query", i.QueryFile},
		{"embed", embed},
		{"embed-model", i.EmbedModel},
		{"database", printableDatabaseURL(i.URL)},
		{"password-env", i.PasswordVariable},
		{"password-file", i.PasswordFile},
		{"brokers", i.Brokers},
		{"tables", strings.Join(i.Tables, ",")},
		{"topic-prefix", i.TopicPrefix},
		{"nodes", strings.Join(i.Nodes, ",")},
		{"cascades", i.Cascades},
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

	command := quote.Kafkasync("init")
	for _, f := range flags {
		if !slices.Contains([][2]string{{"config", LocalFile}, {"listen", DefaultListen}}, f) {
			command = command.WithFlag("--"+f[0], f[1])
		}
	}
	return command.WithFlagIf(i.EmbedChunks, "--embed-chunks").String()
}
