// Package cluster defines the requests between nodes, and helpers that read the cluster's Raft
// state.
package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// Kinds of requests between nodes. They are sent as JSON over the connections of raftstate, which
// rejects requests from other clusters. Each kind ends with a version, and a node responds to an
// unknown kind with an error.
const (
	// AskStatus asks the leader for the status of the whole cluster. If the body is true, the
	// summary suffices.
	AskStatus = "status/1"
	// AskCommand asks the leader to execute a forwarded command. It returns an admin.Outcome.
	AskCommand = "order/1"
	// AskHistory asks the leader for its per-minute history of each pipeline.
	AskHistory = "history/1"
	// AskDeadLetters asks the leader for the oldest open dead letters of a consumer group.
	AskDeadLetters = "letters/1"
	// AskSelfReport asks any node for its SelfReport.
	AskSelfReport = "self/1"
	// AskMissingTables asks a node which of the given tables its config file does not mention.
	AskMissingTables = "lacks/1"
	// AskCapturesTable asks a node whether its rules still capture a table. The "table forget"
	// command sends this request.
	AskCapturesTable = "forget/1"
	// AskReachability asks a possible next leader whether it can reach Kafka and the databases. The
	// request lists the captured tables, and the response also names those that the node's config
	// file omits.
	AskReachability = "reach/1"
	// AskTakeOver tells the next leader why leadership is being transferred to it. The response is
	// only an acknowledgement.
	AskTakeOver = "lead/1"
	// AskDropped tells a node that a pipeline is being dropped. The node responds whether the
	// pipeline is in its config file.
	AskDropped = "dropped/1"
	// AskRecordEvents passes the leader a list of events that have happened on another node.
	AskRecordEvents = "events/1"

	// AskAcknowledge tells a node that an operator has acknowledged the delay messages that
	// the node failed to send. The node responds with the number of these losses.
	AskAcknowledge = "acknowledge/1"
)

// PeerRequest is a request from one node to another.
type PeerRequest[B any] struct {
	Kind string `json:"kind"`
	Body B      `json:"body,omitempty"`
}

// SendRequest encodes a request, sends it by calling `via`, and decodes the response.
func SendRequest[T any](
	ctx context.Context, via func(context.Context, []byte) ([]byte, error), kind string, body any,
) (answer T, err error) {
	text, err := json.Marshal(PeerRequest[any]{Kind: kind, Body: body})
	if err != nil {
		return answer, fmt.Errorf("encoding a request of kind %s: %w", kind, err)
	}

	data, err := via(ctx, text)
	if err != nil {
		return answer, err
	}

	if err := json.Unmarshal(data, &answer); err != nil {
		return answer, fmt.Errorf("reading the response to a request of kind %s: %w", kind, err)
	}
	return answer, nil
}

// HandleRequest decodes the body of a request, passes it to `do`, and encodes the response.
func HandleRequest[Q, A any](q PeerRequest[json.RawMessage], do func(Q) (A, error)) ([]byte, error) {
	var body Q
	if err := json.Unmarshal(q.Body, &body); err != nil {
		return nil, fmt.Errorf("reading a request of kind %s: %w", q.Kind, err)
	}
	answer, err := do(body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

const (
	// LeaderTimeout is how long a node waits for the status of the cluster from the leader. It
	// covers a stall of two seconds and the election that follows.
	LeaderTimeout = 5 * time.Second
	// StatusPollTimeout is how long the status waits for the other nodes. It must be shorter than
	// LeaderTimeout, so that the leader still answers a follower in time when another node hangs.
	// It is too short for a decision; see PollNodes.
	StatusPollTimeout = time.Second
)

// NewSenderToNode returns a function that sends a request to one node, for use with
// SendRequest.
func NewSenderToNode(p Peers, nodeID string) func(context.Context, []byte) ([]byte, error) {
	return func(ctx context.Context, payload []byte) ([]byte, error) { return p.AskNode(ctx, nodeID, payload) }
}

// SelfReport is the state of a node that only the node itself knows.
type SelfReport struct {
	Address   string      `json:"address"` // its HTTP address
	Role      string      `json:"role"`
	Applied   uint64      `json:"applied"`   // index of its last applied Raft entry
	Committed uint64      `json:"committed"` // its commit index
	Lacks     Tables      `json:"lacks"`     // captured tables that its config file omits
	Delays    []api.Delay `json:"delays"`

	Started time.Time        `json:"started"` // tells its runs apart
	Uptime  time.Duration    `json:"uptime"`
	Unfit   *kafkasync.Fault `json:"unfit,omitempty"` // what its machine lacks

	PendingConfig []kafkasync.Fault `json:"pending_config,omitempty"`
	Problem       *kafkasync.Fault  `json:"problem,omitempty"`
	RefusedCaller *kafkasync.Fault  `json:"refused_caller,omitempty"` // see raftstate.Status
}

// Reply is a node's response, or the error of the request.
type Reply[T any] struct {
	Answer T
	Err    error
}

// PollNodes sends a request to the given nodes concurrently, and waits long enough to outlast a
// stalled node.
func PollNodes[T any](ctx context.Context, p Peers, nodes []string, kind string, body any) map[string]Reply[T] {
	return PollNodesWithTimeout[T](ctx, raftstate.StallTimeout, p, nodes, kind, body)
}

// PollNodesWithTimeout is like PollNodes, with a custom timeout.
func PollNodesWithTimeout[T any](
	ctx context.Context, timeout time.Duration, p Peers, nodes []string, kind string, body any,
) map[string]Reply[T] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var mu sync.Mutex
	var group sync.WaitGroup
	replies := make(map[string]Reply[T], len(nodes))
	for _, id := range nodes {
		group.Go(func() {
			answer, err := SendRequest[T](ctx, NewSenderToNode(p, id), kind, body)

			mu.Lock()
			defer mu.Unlock()
			replies[id] = Reply[T]{Answer: answer, Err: err}
		})
	}

	group.Wait()
	return replies
}

// SilentNodes returns the sorted IDs of the nodes whose request failed.
func SilentNodes[T any](replies map[string]Reply[T]) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(replies)), func(id string) bool { return replies[id].Err == nil })
}

// CommandTimeout bounds an admin command from its arrival to its response. If the command has to
// stop a running pipeline first, that alone may take 7 s. The HTTP server times out at 30 s.
const CommandTimeout = 25 * time.Second

// ErrTimeout is the context.Cause of a command that has exceeded CommandTimeout.
var ErrTimeout = fmt.Errorf("the command timed out after %s; check its progress with 'kafkasync status'", CommandTimeout)
