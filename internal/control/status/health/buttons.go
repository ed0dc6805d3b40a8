package health

import (
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/source"
)

// StatusPageButton sends an admin command from the status page, to the same endpoint as the CLI.
// The page asks for confirmation and for the token first.
type StatusPageButton struct {
	Label   string
	Effect  string // what the command does, in full sentences
	Command string // the equivalent command line
	Path    string // relative to the page
	Orders  []api.Command
}

func newButton(label, effect, path string, o api.Command) StatusPageButton {
	return StatusPageButton{
		Label:   label,
		Effect:  effect,
		Command: o.CommandLine(),
		Path:    "api/" + path,
		Orders:  []api.Command{o},
	}
}

// Bodies returns a JSON array with the body of each HTTP request that the button sends. There is
// one request per admin command in b.Orders.
func (b StatusPageButton) Bodies() (string, error) {
	text, err := json.Marshal(b.Orders)
	return string(text), err
}

func resumeButton(pipeline string) StatusPageButton {
	return newButton("Resume "+pipeline, "The pipeline resumes from its saved position, and skips nothing.",
		"pipelines/"+url.PathEscape(pipeline)+"/resume", api.Resume{Pipeline: pipeline})
}

func resumeBackfillButton(id uint64) StatusPageButton {
	return newButton("Resume", "The backfill resumes where it was paused.",
		fmt.Sprintf("backfills/%d/resume", id), api.ChangeBackfillState{ID: id, Do: "resume"})
}

func acknowledgeButton() StatusPageButton {
	return newButton("Acknowledge", "Clears the warning about lost delay messages. The lost messages are not resent.",
		"acknowledge", api.Acknowledge{})
}

func storeButton(label, effect string, o api.ManageStore) StatusPageButton {
	return newButton(label, effect, "stores/"+url.PathEscape(o.Store)+"/"+o.Do, o)
}

// VerifyAndRebuildButtons returns the buttons of a fully loaded, running store.
func VerifyAndRebuildButtons(s *api.Store) []StatusPageButton {
	if s.Removed || s.State == api.StoreStarting || s.Loading != nil || s.Processes == 0 || s.PausedSince != nil {
		return nil
	}

	all := []StatusPageButton{
		storeButton("Verify", "Every document is loaded from the database and compared with the store. Nothing is changed.",
			api.ManageStore{Store: s.Name, Do: "verify"}),
		storeButton("Rebuild", "All documents are loaded and written again. The store stays readable. "+
			"A Postgres, Redis or HTTP target loses the documents that the query does not return, even if the delete guard is withholding their deletes.",
			api.ManageStore{Store: s.Name, Do: "rebuild"}),
	}
	if s.WriteOnly {
		return all[1:]
	}
	return all
}

// maxRebuildButtonTables is the maximum number of tables for which a consumer gets a Rebuild
// button. The status page embeds one request per table, so larger rebuilds need the CLI.
const maxRebuildButtonTables = 20

// ConsumerRebuildButtons returns one button, which resends all rows of the tables that a consumer
// reads. It returns nil if those tables are unknown, or if there are more than
// maxRebuildButtonTables.
func ConsumerRebuildButtons(s *api.Status, c *api.Consumer) []StatusPageButton {
	b := StatusPageButton{
		Label:   "Rebuild",
		Command: quote.Kafkasync("consumer rebuild", c.Group).String(),
		Path:    "api/backfills",
		Effect:  "All rows of this consumer's tables are resent. Other consumers skip these messages if they use the Go library.",
	}

	read := make(map[string]bool, len(c.Topics))
	for _, t := range c.Topics {
		read[t.Topic] = true
	}

	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, table := range p.Tables {
			// A summary does not tell which tables a pattern stands for.
			if p.TableCounts[table] > 0 && mayRead(c, p.Topics[table]) {
				return nil
			}
			if read[p.Topics[table]] {
				// Kafka may have deleted the group with its offsets.
				b.Orders = append(b.Orders, api.StartBackfill{Pipeline: p.Name, Table: source.PatternOf(table), For: c.Group, New: true})
			}
		}
	}

	if len(b.Orders) == 0 || len(b.Orders) > maxRebuildButtonTables {
		return nil
	}
	return []StatusPageButton{b}
}

// mayRead reports whether a consumer reads a topic that matches a pattern.
func mayRead(c *api.Consumer, pattern string) bool {
	for _, t := range c.Topics {
		if glob.Match(pattern, t.Topic) {
			return true
		}
	}
	return false
}
