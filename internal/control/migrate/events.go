package migrate

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// oldJournal is the journal of events in formats 9 to 11, as gzipped JSON in base64.
type oldJournal struct {
	Events []map[string]json.RawMessage `json:"events"`
	Open   json.RawMessage              `json:"open"`
	Clean  bool                         `json:"clean,omitempty"` // no event quotes row data
}

// planEvents removes the details in which v0.9.0 has quoted rows.
func planEvents(s *state.State) ([]state.Command, error) {
	journal, ok := decodeJournal(state.EventsBucket().Get(s, state.EventsKey))
	if !ok || journal.Clean {
		return nil, nil // package events discards a journal that cannot be read
	}

	changed := false
	for _, event := range journal.Events {
		kind := string(event["kind"])
		if event["detail"] != nil && (kind == `"problem"` || kind == `"command"`) {
			delete(event, "detail")
			changed = true
		}
	}
	if !changed {
		return nil, nil
	}

	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	if err := errors.Join(json.NewEncoder(zip).Encode(journal), zip.Close()); err != nil {
		return nil, fmt.Errorf("encoding the events: %w", err)
	}

	encoded := base64.StdEncoding.EncodeToString(packed.Bytes())
	return []state.Command{state.EventsBucket().Put(state.EventsKey, encoded)}, nil
}

func decodeJournal(encoded string) (journal oldJournal, ok bool) {
	zip, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded)))
	ok = err == nil && json.NewDecoder(zip).Decode(&journal) == nil
	return journal, ok
}
