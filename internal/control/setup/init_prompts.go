package setup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
)

const (
	// embeddedKafka is the value of the --brokers flag that selects the embedded broker.
	embeddedKafka = "embedded"
	// localKafka is the default of --brokers.
	localKafka = "127.0.0.1:9092"
	// maxAttempts is how often in a row the answers may fail for the same reason.
	maxAttempts = 3
)

// askUntilValid repeats a question until check accepts the answer, so that a typo does not cost the
// user the earlier answers. If rejectAnswer gives up, it returns the last answer with the error.
func (i *Init) askUntilValid(ctx context.Context, question, defaultValue string, check func(answer string) error) (string, error) {
	for {
		answer, err := i.Ask.Text(ctx, question, defaultValue)
		if err != nil {
			return "", err
		}

		problem := check(answer)
		if problem == nil {
			return answer, nil
		}
		if err := i.rejectAnswer(ctx, problem); err != nil {
			return answer, err
		}

		// The lines before the last one list the choices, which are still on the screen.
		question = question[strings.LastIndex(question, "\n")+1:]
	}
}

// rejectAnswer shows what is wrong with an answer. It fails instead if ctx has ended, because the
// problem is then no fault of the answer. It also fails if the same problem occurs for the third
// time in a row: its cause may be a flag, an earlier answer or a server, which no answer corrects.
func (i *Init) rejectAnswer(ctx context.Context, problem error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("checking the answer: interrupted: %w", context.Cause(ctx))
	}

	_, summary := kafkasync.FaultOf(problem)
	if summary.What != i.lastProblem {
		i.lastProblem = summary.What
		i.attempts = 0
	}
	i.attempts++
	if i.attempts == maxAttempts {
		return problem
	}

	if fault, ok := errors.AsType[*kafkasync.Fault](problem); ok {
		problem = fault // without "the config file was not written", which sounds final
	}
	i.Ask.Reject(problem)
	return nil
}

// offerTables returns the line that lists a database's tables before a question.
func offerTables(tables []string) string {
	const maxOffered = 50
	if len(tables) == 0 {
		return "The database has no table that this user can see.\n"
	}
	return fmt.Sprintf("The database has %s: %s\n", human.Pluralize(len(tables), "table"), human.AbridgedList(tables, maxOffered))
}

// askForTablePatterns sets i.Tables. all holds the patterns that match all tables.
func (i *Init) askForTablePatterns(ctx context.Context, tables, all []string) error {
	defaultValue := strings.Join(all, ",")
	split := func(answer string) []string {
		if answer == defaultValue { // a schema's name may have a space or a comma
			return all
		}
		return splitList(answer)
	}

	answer, err := i.askUntilValid(ctx, offerTables(tables)+"Tables to capture", defaultValue, func(answer string) error {
		return checkTypedPatterns(split(answer), tables, all)
	})
	i.Tables = split(answer)
	return err
}

func splitList(answer string) []string {
	return strings.FieldsFunc(answer, func(r rune) bool { return r == ',' || r == ' ' })
}

// checkTypedPatterns rejects invalid patterns and likely typos. Any other pattern that matches
// nothing may name a table that is yet to be created.
func checkTypedPatterns(patterns, tables, all []string) error {
	if len(patterns) == 0 {
		return errors.New("name at least one table")
	}
	if err := validateTablePatterns(patterns); err != nil {
		return err
	}

	for _, pattern := range patterns {
		matches := slices.ContainsFunc(tables, func(table string) bool { return route.PatternIncludes(pattern, table) })
		near := typo.Nearest(pattern, slices.Concat(tables, all))
		if !matches && near != "" && near != pattern {
			return fmt.Errorf("no table matches %s: did you mean %s?", pattern, near)
		}
	}
	return nil
}

// chooseKafkaBrokers sets i.Brokers if --brokers was not given. The default is localBroker. If init
// is creating a store and nothing listens at that address, the default is the embedded broker
// instead, unless the store's target, --kafka-config or --nodes needs a real Kafka.
func (i *Init) chooseKafkaBrokers(ctx context.Context, store *draftStore, localBroker string) (err error) {
	if i.Brokers == "" {
		defaultValue := localBroker
		question := "Kafka broker (HOST:PORT)"
		if store != nil && !store.kind().IDsOnly && len(i.Properties) == 0 && len(i.Nodes) == 0 {
			question = "Kafka: a broker's HOST:PORT, or 'embedded' for the built-in broker (single node only)"
			if !isListening(ctx, localBroker, time.Second) {
				defaultValue = embeddedKafka
			}
		}

		i.Brokers = defaultValue
		if i.Ask != nil {
			i.Brokers, err = i.askUntilValid(ctx, question, defaultValue, func(answer string) error {
				return checkTypedBrokers(ctx, answer)
			})
		}
	}

	if i.Brokers == embeddedKafka && len(i.Properties) > 0 {
		return usageErrorf("--kafka-config cannot be used with the embedded broker")
	}
	return err
}

// checkTypedBrokers returns an error unless one of the brokers accepts a connection.
func checkTypedBrokers(ctx context.Context, answer string) error {
	const timeout = 5 * time.Second
	if answer == embeddedKafka {
		return nil
	}

	for broker := range strings.SplitSeq(os.ExpandEnv(answer), ",") {
		if isListening(ctx, strings.TrimSpace(broker), timeout) {
			return nil
		}
	}
	return fmt.Errorf("no broker accepts connections at %s: %s", answer,
		typo.DidYouMean(answer, []string{embeddedKafka}, "start Kafka, or correct the HOST:PORT"))
}

func isListening(ctx context.Context, address string, timeout time.Duration) bool {
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
	return err == nil && conn.Close() == nil
}
