package health

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// DescribeBottleneck returns what a store mostly waits for, or "" if it does not lag.
func DescribeBottleneck(s *api.Store) string {
	what, _ := diagnosis.DescribeBottleneck(s.WaitingFor)
	return what
}

// describeLoad describes a store's throttle, bottleneck, use of the replica and recent cost.
func describeLoad(s *api.Store) (all []ProgressLine) {
	add := func(text string) { all = append(all, ProgressLine{Text: text, Share: -1}) }
	if s.Throttle != nil {
		add("is throttled, because " + s.Throttle.Why + "; " + diagnosis.ThrottleEffect)
	}
	if what, _ := diagnosis.DescribeBottleneck(s.WaitingFor); what != "" {
		add("mostly waits for " + what)
	}
	if s.Replica != nil {
		add(describeReplicaUse(s.Replica))
	}
	if s.Cost != nil && s.Cost.Recent != (record.Cost{}) {
		add(describeCost(s.Cost))
	}
	return all
}

func describeReplicaUse(use *record.ReplicaUse) string {
	if use.Fallback != "" {
		return "loads documents from the primary instead of the read replica: " + use.Fallback
	}
	return fmt.Sprintf("loads documents from the read replica; the last batch waited %.0f ms for it", 1000*use.WaitSeconds)
}

// describeCost gives a store's recent cost in connections. A sum of seconds would exceed the time
// that it covers, because a store uses several connections at once.
func describeCost(cost *api.StoreCost) string {
	c := cost.Recent

	var parts []string
	for _, work := range []struct {
		name    string
		seconds float64
	}{{"changes", c.Changes}, {"lookups", c.Lookups}, {"loads", c.Loads}, {"passes", c.Passes}} {
		if work.seconds > 0 {
			parts = append(parts, fmt.Sprintf("%s %.0f%%", work.name, 100*work.seconds/c.Database()))
		}
	}

	database := FormatConnections(c.Database(), cost.RecentSeconds) + " to the database"
	if shares := strings.Join(parts, ", "); shares != "" {
		if c.Replica > 0 {
			onReplica := 100 * min(1, c.Replica/c.Database())
			shares += fmt.Sprintf("; primary %.0f%%, replica %.0f%%", 100-onReplica, onReplica)
		}
		database += " (" + shares + ")"
	}

	return fmt.Sprintf("used %s and %s to the target, on average over the last %.0f s",
		database, FormatConnections(c.Target, cost.RecentSeconds), max(cost.RecentSeconds, 1))
}

// FormatConnections says how many connections were busy on average, if together they worked for
// busy of the elapsed seconds.
func FormatConnections(busy, elapsed float64) string {
	average := busy / max(elapsed, 1)
	if average > 1 {
		return fmt.Sprintf("%.1f connections", average)
	}
	return fmt.Sprintf("%.1f%% of a connection", 100*average)
}

// PauseButtons returns the button that pauses or resumes a store, if either is possible.
func PauseButtons(s *api.Store) []StatusPageButton {
	o := api.PauseStore{Store: s.Name, Resume: s.PausedSince != nil}
	path := "stores/" + url.PathEscape(s.Name) + "/"
	switch {
	case o.Resume:
		return []StatusPageButton{newButton("Resume "+s.Name, "The store applies the changes that it has missed.", path+o.Verb(), o)}
	case s.Removed || s.Generation == "":
		return nil
	}
	const effect = "The store stops its statements and writes. Its documents go stale until it is resumed."
	return []StatusPageButton{newButton("Pause", effect, path+o.Verb(), o)}
}
