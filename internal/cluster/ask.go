// Package cluster is the protocol in which nodes query one another, and the helpers that read the Raft state of the cluster.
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
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/human"
)

// The kinds of questions that nodes ask one another in JSON, over the connections of raftstate, which refuses
// questions of another cluster. Each kind ends with its version: a node that does not know it answers with an
// error instead of guessing.
const (
	AskStatus  = "status/1"  // to the leader: the web.Status of the whole cluster
	AskCommand = "order/1"   // to the leader: carry out a forwarded command; answered with an admin.Outcome
	AskHistory = "history/1" // to the leader: the minutes of its history, by pipeline
	AskSelf    = "self/1"    // to any node: its SelfReport
	AskLacks   = "lacks/1"   // to any node: the part of the given tables that its file does not mention
	AskForget  = "forget/1"  // to any node: whether its rules capture the table of a web.Forget
	AskReach   = "reach/1"   // to any node: its reach, with the part of the given tables that its file does not mention
	AskLead    = "lead/1"    // to the node that is to lead next: the handoverReason; answered with true
	AskDropped = "dropped/1" // to any node: the name of a pipeline that is being dropped; answered with whether its file has it

	AskAcknowledge = "acknowledge/1" // to any node: an operator has dealt with its lost delay messages; answered with their number
)

// Question is the message that one node sends to another.
type Question struct {
	Kind string          `json:"kind"`
	Body json.RawMessage `json:"body,omitempty"`
}

// Ask sends a question through via and decodes the answer.
func Ask[T any](ctx context.Context, via func(context.Context, []byte) ([]byte, error), kind string, body any) (answer T, err error) {
	q := Question{Kind: kind}
	if body != nil {
		if q.Body, err = json.Marshal(body); err != nil {
			return answer, fmt.Errorf("encoding a request of kind %s: %w", kind, err)
		}
	}
	text, err := json.Marshal(q)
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

// Answer decodes the body of a question, calls do with it, and encodes the answer.
func Answer[Q, A any](q Question, do func(Q) (A, error)) ([]byte, error) {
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
	// LeaderTimeout is how long a node waits for the status of the cluster from the leader.
	LeaderTimeout = 3 * time.Second
	// PollTimeout is how long a node waits for the answers of the others. It is shorter than LeaderTimeout:
	// otherwise a single node that does not answer would keep a follower from getting any status.
	PollTimeout = time.Second
)

// To returns a function that sends a question to one node, for use by ask.
func To(p Peers, id string) func(context.Context, []byte) ([]byte, error) {
	return func(ctx context.Context, payload []byte) ([]byte, error) { return p.AskNode(ctx, id, payload) }
}

// SelfReport is the state of a node that only the node itself knows.
type SelfReport struct {
	Address   string      `json:"address"` // of its HTTP
	Role      string      `json:"role"`
	Applied   uint64      `json:"applied"`   // index of the last log entry that it has applied
	Committed uint64      `json:"committed"` // of the last one that it knows to be committed
	Lacks     Tables      `json:"lacks"`     // covered tables, as far as it knows them, that its file does not mention
	Delays    []api.Delay `json:"delays"`
	Level     int         `json:"level"` // see raftstate.Level

	PendingConfig []kafkasync.Fault `json:"pending_config,omitempty"`
}

// Reply is the answer of a node, or the error of asking it.
type Reply[T any] struct {
	Answer T
	Err    error
}

// Poll asks all of the nodes at once, and waits for none of them longer than PollTimeout.
func Poll[T any](ctx context.Context, p Peers, nodes []string, kind string, body any) map[string]Reply[T] {
	return PollFor[T](ctx, PollTimeout, p, nodes, kind, body)
}

// PollFor is Poll for questions that take longer to answer.
func PollFor[T any](ctx context.Context, timeout time.Duration, p Peers, nodes []string, kind string, body any) map[string]Reply[T] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	var group sync.WaitGroup
	replies := make(map[string]Reply[T], len(nodes))
	for _, id := range nodes {
		group.Go(func() {
			answer, err := Ask[T](ctx, To(p, id), kind, body)
			mu.Lock()
			defer mu.Unlock()
			replies[id] = Reply[T]{Answer: answer, Err: err}
		})
	}
	group.Wait()
	return replies
}

// OlderThan returns which of the nodes that have answered are below a level, and so do not know something; nil if none is.
func OlderThan(level int, what string, replies map[string]Reply[SelfReport]) *kafkasync.Fault {
	var older []string
	for _, id := range slices.Sorted(maps.Keys(replies)) {
		if r := replies[id]; r.Err == nil && r.Answer.Level < level {
			older = append(older, id)
		}
	}
	if len(older) == 0 {
		return nil
	}
	who := "node " + older[0] + " runs"
	if len(older) > 1 {
		who = "nodes " + human.List(older) + " run"
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: who + " a release that does not support " + what,
		Fix: "upgrade the older nodes, so that all nodes run the same release",
	}
}

// CommandTimeout bounds a command, from its arrival to its answer. The run that it interrupts may take
// 7 s of it to end; HTTP cuts an answer off at 30 s.
const CommandTimeout = 25 * time.Second

// ErrTimeout is the cause of a context that CommandTimeout has ended.
var ErrTimeout = fmt.Errorf("the command timed out after %s; check its progress with 'kafkasync status'", CommandTimeout)
