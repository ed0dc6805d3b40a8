package health

import (
	"fmt"
	"net/url"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// describeBottleneck returns what a store waits for, and the advice for it.
func describeBottleneck(b record.Bottleneck) (what, fix string) {
	switch b {
	case record.OnDatabase:
		return "its query in the database", "run 'kafkasync check', which lists missing indexes; if the database has spare capacity, raise store_connections"
	case record.OnCommit:
		return "a commit to become visible to queries", "check the database's synchronous replicas: a commit stays invisible until they confirm it"
	case record.OnTarget:
		return "its target", "check the load on the target"
	case record.OnProvider:
		return "the embedding provider", "check the provider's latency and rate limits"
	case record.OnPipeline:
		return "its pipeline", "see the pipeline's lag and errors in 'kafkasync status'"
	case record.OnLookups:
		return "lookups of changed rows in joined tables", "run 'kafkasync check', which lists missing indexes; or remove frequently changing columns from the query"
	case record.OnKafka:
		return "messages from the broker", "check the store process's log for Kafka errors"
	}
	return "", "if the lag persists, check the load on the target and the database"
}

const throttleEffect = "reindexes, large lookups and passes wait, and so do changes to reconciled tables"

// throttleProblems reports a throttle that has lasted long enough to leave documents stale.
func throttleProblems(s *api.Store) []Problem {
	if s.Throttle == nil || time.Since(s.Throttle.Since).Seconds() < maxLag {
		return nil
	}
	return []Problem{{
		What: "Store " + s.Name + " is throttled", Detail: s.Throttle.Why, Risk: throttleEffect, who: "store " + s.Name, cause: s.Throttle.Why,
		Fix: "remove the cause, and the work continues by itself; or change the pipeline's throttle setting, and restart the nodes",
	}}
}

// describeLoad describes a store's throttle, bottleneck and recent cost.
func describeLoad(s *api.Store) (all []ProgressLine) {
	add := func(text string) { all = append(all, ProgressLine{Text: text, Share: -1}) }
	if s.Throttle != nil {
		add("is throttled, because " + s.Throttle.Why + "; " + throttleEffect)
	}
	if what, _ := describeBottleneck(s.WaitingFor); what != "" {
		add("mostly waits for " + what)
	}
	if s.Cost != nil && s.Cost.Recent != (record.Cost{}) {
		c := s.Cost.Recent
		add(fmt.Sprintf("used the database for %.2f s in the last %.0f s (changes %.2f, lookups %.2f, loads %.2f, passes %.2f), and the target for %.2f s",
			c.Database(), s.Cost.RecentSeconds, c.Changes, c.Lookups, c.Loads, c.Passes, c.Target))
	}
	return all
}

// PauseButtons returns the button that pauses or resumes a store, if either is possible.
func PauseButtons(s *api.Store) []StatusPageButton {
	o, path := api.PauseStore{Store: s.Name, Resume: s.PausedSince != nil}, "stores/"+url.PathEscape(s.Name)+"/"
	switch {
	case o.Resume:
		return []StatusPageButton{newButton("Resume "+s.Name, "The store applies the changes that it has missed.", path+o.Verb(), o)}
	case s.Removed || s.Generation == "":
		return nil
	}
	return []StatusPageButton{newButton("Pause", "The store stops its statements and writes. Its documents go stale until it is resumed.", path+o.Verb(), o)}
}
