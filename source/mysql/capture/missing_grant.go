package capture

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/source/mysql/catalog"
)

// missingGrantNotedFor is far longer than the resend takes, because nobody may be watching.
const missingGrantNotedFor = 24 * time.Hour

// missingGrant is the latest resend that a privilege would have prevented.
type missingGrant struct {
	catalog.SideEffects

	at time.Time
}

// NoteMissingGrant records that tables get a gap only because the user lacks a privilege.
func (s *State) NoteMissingGrant(effects catalog.SideEffects) {
	s.missingGrant.Store(&missingGrant{effects, time.Now()})
}

// Notes returns the grant that would have prevented a recent gap, for the status.
func (s *State) Notes() []string {
	last := s.missingGrant.Load()
	if last == nil || time.Since(last.at) > missingGrantNotedFor {
		return nil
	}

	return []string{fmt.Sprintf("at %s, a statement in the binlog counted as a change of captured tables, because %s; to prevent that: %s",
		last.at.UTC().Format("2006-01-02 15:04 MST"), last.Why, last.Grant)}
}
