package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A receiver saves the first installation that it hears from as its owner, and refuses the others.
// A request that names the owner under "replaces" takes the receiver over.

// ephemeralInstallation stands for all runs with --ephemeral. Each has a new id, but must be able to
// write to the receiver of the run before.
const ephemeralInstallation = "ephemeral"

// sender is zero in 'kafkasync check', which does not know the installation's id.
type sender struct {
	installation string
	mayTakeOver  bool
}

// SignAs implements target.Signer.
func (r *receiver) SignAs(owner target.Owner, mayTakeOver bool) {
	if owner.Ephemeral {
		owner.Installation = ephemeralInstallation
	}
	r.sender.Store(&sender{owner.Installation, mayTakeOver})
}

// otherOwnerError is a receiver's refusal of a request from an installation that is not its owner.
type otherOwnerError struct{ installation string }

func (e otherOwnerError) Error() string {
	return "the receiver belongs to another kafkasync installation (id " + e.installation + ")"
}

// Unwrap makes the refusal of a write a data loss, because the other owner replaces the documents.
// The reindex then waits for an approval, as an initial load would.
func (e otherOwnerError) Unwrap() error {
	return target.DamageError{Why: "another kafkasync installation has taken the receiver over"}
}

// installationID keeps other text of a response out of the status.
var installationID = regexp.MustCompile(`^[\w-]{1,64}$`)

// ownerIn returns the installation that a refusal names, or "" for any other response.
func ownerIn(status int, responseBody []byte) string {
	var refusal struct {
		Owner string `json:"owner"`
	}
	if status != http.StatusConflict || json.Unmarshal(responseBody, &refusal) != nil {
		return ""
	}
	return installationID.FindString(refusal.Owner)
}

// send is sendOnce in the name of the installation. If the receiver has an owner that may be
// replaced, it repeats the request as a takeover.
func (r *receiver) send(ctx context.Context, req request) (map[string]string, error) {
	from := r.sender.Load()
	req.Installation = from.installation

	reasons, err := r.sendOnce(ctx, req)
	if other, ok := errors.AsType[otherOwnerError](err); ok && (from.mayTakeOver || other.installation == ephemeralInstallation) {
		req.Replaces = other.installation
		return r.sendOnce(ctx, req)
	}
	return reasons, err
}

// ListOwners implements target.OwnerRegistry with an empty dry run. It lists only another owner,
// because a receiver names its owner only in a refusal.
func (r *receiver) ListOwners(ctx context.Context) ([]target.Ownership, error) {
	if r.sender.Load().installation == "" {
		return nil, nil
	}

	_, err := r.send(ctx, request{Try: []entry{}})
	if other, ok := errors.AsType[otherOwnerError](err); ok {
		return []target.Ownership{{Owner: target.Owner{Installation: other.installation}, Live: true}}, nil
	}
	return nil, err
}

// SetOwnerIfUnset implements target.OwnerRegistry. It sends nothing, because each request does that.
func (*receiver) SetOwnerIfUnset(context.Context, string, target.Owner) error { return nil }
