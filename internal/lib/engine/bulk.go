package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"time"
)

// maxIDBytes is the engine's limit on the length of a document ID.
const maxIDBytes = 512

// IsValidID reports whether a document can have an ID. Any other fails a whole request.
func IsValidID(id string) bool { return id != "" && len(id) <= maxIDBytes }

// InvalidIDError is the reason for rejecting a document whose ID is not valid.
func InvalidIDError(id string) error {
	return fmt.Errorf("the document's id is %d bytes long, but the search engine accepts only 1 to %d bytes", len(id), maxIDBytes)
}

// Action is what a bulk request does to a document.
type Action string

// The actions. The line with the document must follow that of ActionIndex.
const (
	ActionIndex  Action = "index"
	ActionDelete Action = "delete"
)

// AppendAction appends an action line to a bulk request. The engine skips the action if it has a
// higher version of the document.
func AppendAction(body []byte, do Action, id string, version int64) []byte {
	quoted, _ := json.Marshal(id) // never fails for a string

	body = append(append(body, `{"`...), do...)
	body = append(append(body, `":{"_id":`...), quoted...)
	body = append(body, `,"version_type":"external_gte","version":`...)
	return append(strconv.AppendInt(body, version, 10), "}}\n"...)
}

// HasNoErrors reports whether all items of a bulk request have succeeded. Decoding them would take
// as long as building the documents.
func HasNoErrors(reply []byte) bool { return bytes.HasPrefix(reply, []byte(`{"errors":false`)) }

// BulkItem is the result for one document of a bulk request.
type BulkItem struct {
	Action Action `json:"-"`
	ID     string `json:"_id"`
	Index  string `json:"_index"`
	Status int    `json:"status"`
	Error  Cause  `json:"error"`
}

// BulkItems decodes a reply. The items have the order of the request.
func BulkItems(reply []byte) ([]BulkItem, error) {
	var all struct {
		Items []map[Action]BulkItem `json:"items"`
	}
	if err := json.Unmarshal(reply, &all); err != nil || len(all.Items) == 0 {
		return nil, fmt.Errorf("writing documents: the response is not from OpenSearch or Elasticsearch: %.100q", reply)
	}

	items := make([]BulkItem, 0, len(all.Items))
	for _, actions := range all.Items {
		for action, item := range actions {
			item.Action = action
			items = append(items, item)
		}
	}
	return items, nil
}

const versionConflict = "version_conflict_engine_exception"

// IsDone reports whether the action was applied, or the index has a newer version. Status 409 alone
// does not prove that: Elasticsearch also returns 409 while an inference model is not deployed.
func (i *BulkItem) IsDone() bool {
	return i.Error.Type == "" || i.Error.Type == versionConflict && !i.HasForeignVersion()
}

// conflictingVersions matches the end of a conflict's reason, whose start quotes the document's ID.
var conflictingVersions = regexp.MustCompile(`current version \[(\d+)\] is higher than the one provided \[(\d+)\]$`)

// HasForeignVersion reports whether another program has given the document a version that no write
// of ours will reach, such as a time in nanoseconds. Our versions are about twice a time in
// microseconds, and a year allows for any wrong clock.
func (i *BulkItem) HasForeignVersion() bool {
	match := conflictingVersions.FindStringSubmatch(i.Error.Reason)
	if i.Error.Type != versionConflict || match == nil {
		return false
	}

	current, _ := strconv.ParseInt(match[1], 10, 64) // the engine's versions fit
	provided, _ := strconv.ParseInt(match[2], 10, 64)

	const year = 365 * 24 * time.Hour
	return current/2 > max(provided/2, time.Now().UnixMicro())+year.Microseconds()
}

// ForeignVersionReason explains an item for which HasForeignVersion is true.
const ForeignVersionReason = "the search engine ignores the write, because another program has given the document a far higher version"

// IsRejected reports whether the document itself is the reason for the error, so that a retry would
// fail again. But see IsRejectedByModel.
func (i *BulkItem) IsRejected() bool {
	return i.Error.HasType("fail_processor_exception") || // status 500
		i.Status == http.StatusBadRequest && i.Error.Type != "" && !i.Error.ConcernsIndex()
}

// IsRejectedByModel reports whether the rejection is that of a remote machine learning model.
// OpenSearch returns status 400 both if the model is overloaded and if the text is invalid
// (opensearch-project/ml-commons issue 2249).
func (i *BulkItem) IsRejectedByModel() bool {
	return i.IsRejected() && i.Error.HasType("status_exception")
}

// Err returns the error of an item that is not done.
func (i *BulkItem) Err() *Error { return &Error{i.Status, i.Error} }
