package health

import (
	"encoding/json"
	"net/url"

	"github.com/kafkasync/kafkasync/internal/control/api"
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
			"If somebody else has just started a rebuild, it starts over. "+
			"A Postgres, Redis or HTTP target loses the documents that the query does not return, even if the delete guard is withholding their deletes.",
			api.ManageStore{Store: s.Name, Do: "rebuild"}),
	}
	if s.WriteOnly {
		return all[1:]
	}
	return all
}

// ConsumerRebuildButton resends all rows of the tables that a consumer reads.
func ConsumerRebuildButton(c *api.Consumer) StatusPageButton {
	label := "Rebuild"
	effect := "All rows of the tables of " + c.Group + " are resent. " +
		"The consumer then deletes its copies of the rows that no longer exist, unless the delete guard withholds those deletes. " +
		"Other consumers skip these messages if they use the Go library."

	if c.Rebuild != "" {
		label = "Start over"
		effect = "The consumer is already being rebuilt, and that progress is discarded. " + effect
	}
	return newButton(label, effect, "consumers/rebuild", api.RebuildConsumer{Group: c.Group})
}

// DeletesButtons returns the decisions about withheld deletes.
func DeletesButtons(d *api.WithheldDeletes) []StatusPageButton {
	ids := []string{d.ID}
	deletes := "This deletes " + d.What() + ". It cannot be undone, and approves no later deletes."
	all := []StatusPageButton{newButton("Delete", deletes, "deletes", api.DecideDeletes{Approve: ids})}

	if d.Kind == api.DeletesOfDrop {
		const keeps = "The consumers get no truncate, and keep the dropped rows."
		all = append(all, newButton("Keep", keeps, "deletes", api.DecideDeletes{Decline: ids}))
	}
	return all
}
