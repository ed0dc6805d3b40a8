package web

import (
	"encoding/json"
	"fmt"
	"net/url"
)

// Button gives an order from the page, over the route that its command takes. The page asks first, and has the token typed in.
type Button struct {
	Label   string
	Effect  string // what the order does, as whole sentences
	Command string // that does the same
	Path    string // relative to the page
	orders  []Order
}

func newButton(label, effect, path string, o Order) Button {
	return Button{Label: label, Effect: effect, Command: o.Command(), Path: "api/" + path, orders: []Order{o}}
}

// Bodies returns a JSON array with the body of each request.
func (b Button) Bodies() (string, error) {
	text, err := json.Marshal(b.orders)
	return string(text), err
}

func resumeButton(pipeline string) Button {
	return newButton("Resume "+pipeline, "The pipeline goes on where it has stopped, and skips nothing.",
		"pipelines/"+url.PathEscape(pipeline)+"/resume", Resume{Pipeline: pipeline})
}

func resumeBackfillButton(id uint64) Button {
	return newButton("Resume", "The backfill goes on where it was paused.", fmt.Sprintf("backfills/%d/resume", id), SteerBackfill{ID: id, Do: "resume"})
}

func acknowledgeButton() Button {
	return newButton("Acknowledge", "The delay messages that were lost so far are no problem any more. Nothing is sent.", "acknowledge", Acknowledge{})
}

func storeButton(label, effect string, o SteerStore) Button {
	return newButton(label, effect, "stores/"+url.PathEscape(o.Store)+"/"+o.Do, o)
}

// Buttons returns the orders that a store takes at any time, once it is complete.
func (s *Store) Buttons() []Button {
	if s.Removed || s.State == StoreStarting || s.Filling != nil || s.Processes == 0 {
		return nil
	}
	return []Button{
		storeButton("Verify", "Every document is loaded from the database and compared with the store. Nothing is changed.", SteerStore{Store: s.Name, Do: "verify"}),
		storeButton("Rebuild", "All documents are loaded and written again. The store can be read meanwhile.", SteerStore{Store: s.Name, Do: "rebuild"}),
	}
}

// mostRebuilt is how many tables a button sends to a consumer. The page holds a request for each, so more are left to the command.
const mostRebuilt = 20

// rebuildButtons returns the button that sends a consumer all rows of its topics; none if the tables are not known, or too many.
func (s *Status) rebuildButtons(c *Consumer) []Button {
	b := Button{
		Label: "Rebuild", Command: commandLine{"consumer", "rebuild", c.Group}.String(), Path: "api/backfills",
		Effect: "All rows of the tables that this consumer follows are sent again. Other consumers pass over them if they use the Go library.",
	}
	read := make(map[string]bool, len(c.Topics))
	for _, t := range c.Topics {
		read[t.Topic] = true
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, table := range p.Tables {
			if read[p.Topics[table]] {
				b.orders = append(b.orders, StartBackfill{Pipeline: p.Name, Table: table, For: c.Group})
			}
		}
	}
	if len(b.orders) == 0 || len(b.orders) > mostRebuilt {
		return nil
	}
	return []Button{b}
}
