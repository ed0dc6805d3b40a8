package health

import (
	"encoding/json"
	"fmt"
	"net/url"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Button sends a command from the page, over the same route as the CLI. The page asks first, and has the token typed in.
type Button struct {
	Label   string
	Effect  string // what the order does, as whole sentences
	Command string // that does the same
	Path    string // relative to the page
	Orders  []api.Command
}

func newButton(label, effect, path string, o api.Command) Button {
	return Button{Label: label, Effect: effect, Command: o.CommandLine(), Path: "api/" + path, Orders: []api.Command{o}}
}

// Bodies returns a JSON array with the body of each request.
func (b Button) Bodies() (string, error) {
	text, err := json.Marshal(b.Orders)
	return string(text), err
}

func resumeButton(pipeline string) Button {
	return newButton("Resume "+pipeline, "The pipeline resumes from its saved position, and skips nothing.",
		"pipelines/"+url.PathEscape(pipeline)+"/resume", api.Resume{Pipeline: pipeline})
}

func resumeBackfillButton(id uint64) Button {
	return newButton("Resume", "The backfill resumes where it was paused.", fmt.Sprintf("backfills/%d/resume", id), api.SteerBackfill{ID: id, Do: "resume"})
}

func acknowledgeButton() Button {
	return newButton("Acknowledge", "Clears the warning about lost delay messages. The lost messages are not resent.", "acknowledge", api.Acknowledge{})
}

func storeButton(label, effect string, o api.SteerStore) Button {
	return newButton(label, effect, "stores/"+url.PathEscape(o.Store)+"/"+o.Do, o)
}

// StoreButtons returns the commands that a store takes at any time, once it is complete.
func StoreButtons(s *api.Store) []Button {
	if s.Removed || s.State == api.StoreStarting || s.Filling != nil || s.Processes == 0 {
		return nil
	}
	return []Button{
		storeButton("Verify", "Every document is loaded from the database and compared with the store. Nothing is changed.", api.SteerStore{Store: s.Name, Do: "verify"}),
		storeButton("Rebuild", "All documents are loaded and written again. The store stays readable.", api.SteerStore{Store: s.Name, Do: "rebuild"}),
	}
}

// maxRebuilt is how many tables a button sends to a consumer. The page holds a request for each, so more are left to the command.
const maxRebuilt = 20

// RebuildButtons returns the button that sends a consumer all rows of its topics; none if the tables are not known, or too many.
func RebuildButtons(s *api.Status, c *api.Consumer) []Button {
	b := Button{
		Label: "Rebuild", Command: api.CommandLine{"consumer", "rebuild", c.Group}.String(), Path: "api/backfills",
		Effect: "All rows of this consumer's tables are resent. Other consumers skip these messages if they use the Go library.",
	}
	read := make(map[string]bool, len(c.Topics))
	for _, t := range c.Topics {
		read[t.Topic] = true
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, table := range p.Tables {
			if read[p.Topics[table]] {
				b.Orders = append(b.Orders, api.StartBackfill{Pipeline: p.Name, Table: table, For: c.Group})
			}
		}
	}
	if len(b.Orders) == 0 || len(b.Orders) > maxRebuilt {
		return nil
	}
	return []Button{b}
}
