package events

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// RecordCommand records a command that has been executed, unless it has changed nothing. The event
// has the time at which the command began, and so precedes the events of its effects.
func (r *Recorder) RecordCommand(cmd api.Command, result api.Result, began time.Time) {
	e := api.Event{Time: began, Kind: api.EventCommand, Detail: result.Text}

	switch c := cmd.(type) {
	case api.Reload: // recorded where it joins SIGHUP
		return
	case api.ExplainRow:
		return
	case api.SettleLetters:
		if c.Key != "" {
			c.Key = "ID"
		}
		cmd = c
	case api.ExplainDocument:
		if !c.Repair {
			return
		}
		c.ID = "ID"
		cmd = c
		e.Store = c.Store
		e.Detail = ""
	case api.StartBackfill:
		if c.Where != "" {
			c.Where = "CONDITION"
			e.Detail = ""
		}
		if len(c.IDs) > 0 {
			c.IDs = []string{"ID"}
		}
		cmd = c
		e.Pipeline = c.Pipeline
	case api.ManageStore:
		e.Store = c.Store
	case api.PauseStore:
		e.Store = c.Store
	default:
		e.Pipeline = pipelineOf(cmd)
	}

	e.Text = "An operator ran: " + cmd.CommandLine()
	e.ForVisitors = "An operator ran a command"
	if holdsOnlyNames(cmd) {
		e.ForVisitors = e.Text
	}
	r.Record(e)
}

// holdsOnlyNames reports whether a command line needs no token. Others can have an address, or
// a value from a row.
func holdsOnlyNames(cmd api.Command) bool {
	switch cmd.(type) {
	case api.ManageStore, api.PauseStore, api.Pause, api.Resume, api.ChangeBackfillState, api.Acknowledge, api.ForgetConsumer:
		return true
	}
	return false
}

func pipelineOf(cmd api.Command) string {
	switch c := cmd.(type) {
	case api.Recover:
		return c.Pipeline
	case api.SetPosition:
		return c.Pipeline
	case api.ForgetTable:
		return c.Pipeline
	case api.Drop:
		return c.Pipeline
	case api.Pause:
		return c.Pipeline
	case api.Resume:
		return c.Pipeline
	case api.CloseGap:
		return c.Pipeline
	}
	return ""
}

// RecordReload records that this node has read its config file again. rejection is the reason why
// the file is not in effect, or "".
func (r *Recorder) RecordReload(storesChanged bool, rejection string) {
	does := "reloaded its config file, and the stores are unchanged"
	switch {
	case rejection != "":
		does = "rejected its config file, so the previous config stays in effect"
	case storesChanged:
		does = "reloaded its config file, and the stores have changed"
	}

	r.Record(api.Event{Kind: api.EventReload, Text: "Node " + r.raft.Status().ID + " " + does, Detail: rejection})
}
