package node

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/raftstate"
)

// The kinds of questions that nodes ask one another in JSON, over the connections of raftstate, which refuses
// questions of another cluster. Each kind ends with its version: a node that does not know it answers with an
// error instead of guessing.
const (
	askStatus  = "status/1"  // to the leader: the web.Status of the whole cluster
	askOrder   = "order/1"   // to the leader: carry out a forwarded order; answered with an orderReply
	askHistory = "history/1" // to the leader: the minutes of its history, by pipeline
	askSelf    = "self/1"    // to any node: its selfReport
	askLacks   = "lacks/1"   // to any node: the part of the given tables that its file does not mention
	askForget  = "forget/1"  // to any node: whether its rules capture the table of a web.Forget
	askReach   = "reach/1"   // to any node: its reach, with the part of the given tables that its file does not mention
	askLead    = "lead/1"    // to the node that is to lead next: the handoverReason; answered with true
	askDropped = "dropped/1" // to any node: the name of a pipeline that is being dropped; answered with whether its file has it

	askAcknowledge = "acknowledge/1" // to any node: an operator has dealt with its lost delay messages; answered with their number
)

// question is the message that one node sends to another.
type question struct {
	Kind string          `json:"kind"`
	Body json.RawMessage `json:"body,omitempty"`
}

// ask sends a question through via and decodes the answer.
func ask[T any](ctx context.Context, via func(context.Context, []byte) ([]byte, error), kind string, body any) (answer T, err error) {
	q := question{Kind: kind}
	if body != nil {
		if q.Body, err = json.Marshal(body); err != nil {
			return answer, fmt.Errorf("encoding a question of kind %s: %w", kind, err)
		}
	}
	text, err := json.Marshal(q)
	if err != nil {
		return answer, fmt.Errorf("encoding a question of kind %s: %w", kind, err)
	}
	data, err := via(ctx, text)
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(data, &answer); err != nil {
		return answer, fmt.Errorf("reading the answer to a question of kind %s: %w", kind, err)
	}
	return answer, nil
}

// answer answers the question of another node.
func (n *Node) answer(ctx context.Context, payload []byte) ([]byte, error) {
	var q question
	if err := json.Unmarshal(payload, &q); err != nil {
		return nil, fmt.Errorf("reading a question: %w", err)
	}
	switch q.Kind {
	case askStatus:
		return json.Marshal(n.report.clusterStatus(ctx))
	case askSelf:
		return json.Marshal(n.report.self())
	case askHistory:
		return json.Marshal(n.report.history.lastHour())
	case askAcknowledge:
		return json.Marshal(n.report.delays.acknowledge())
	case askOrder:
		return answering(q, func(d forwarded) (orderReply, error) {
			order, err := d.order()
			if err != nil {
				return orderReply{}, err
			}
			return orderReplyOf(n.operator.carryOut(ctx, order)), nil
		})
	case askLacks:
		return answering(q, func(c tablesByPipeline) (tablesByPipeline, error) { return n.report.lacking(c), nil })
	case askForget:
		return answering(q, func(o api.Forget) (bool, error) { return n.report.captures(o), nil })
	case askReach:
		return answering(q, func(c tablesByPipeline) (reach, error) { return n.report.reach(ctx, c), nil })
	case askLead:
		return answering(q, func(s handoverReason) (bool, error) {
			n.handover.announced(ctx, s)
			return true, nil
		})
	case askDropped:
		return answering(q, func(pipeline string) (bool, error) {
			has := n.operator.markDropped(pipeline)
			if has {
				n.log.WarnContext(ctx, "an operator drops a pipeline that this node's file has; it will not run here", "err", droppedFault(pipeline))
			}
			return has, nil
		})
	default:
		return nil, fmt.Errorf("a question of kind %q is unknown to this version", q.Kind)
	}
}

// answering decodes the body of a question, calls do with it, and encodes the answer.
func answering[Q, A any](q question, do func(Q) (A, error)) ([]byte, error) {
	var body Q
	if err := json.Unmarshal(q.Body, &body); err != nil {
		return nil, fmt.Errorf("reading a question of kind %s: %w", q.Kind, err)
	}
	answer, err := do(body)
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

const (
	// leaderLimit is how long a node waits for the status of the cluster from the leader.
	leaderLimit = 3 * time.Second
	// surveyLimit is how long a node waits for the answers of the others. It is shorter than leaderLimit:
	// otherwise a single node that does not answer would keep a follower from getting any status.
	surveyLimit = time.Second
)

// peers is the cluster: its state, and a way to ask its nodes. It is implemented by *raftstate.Node.
type peers interface {
	Status() raftstate.Status
	Ask(ctx context.Context, payload []byte) ([]byte, error)
	AskNode(ctx context.Context, id string, payload []byte) ([]byte, error)
}

// asking returns a function that sends a question to one node, for use by ask.
func asking(p peers, id string) func(context.Context, []byte) ([]byte, error) {
	return func(ctx context.Context, payload []byte) ([]byte, error) { return p.AskNode(ctx, id, payload) }
}

// selfReport is the state of a node that only the node itself knows.
type selfReport struct {
	Address   string           `json:"address"` // of its HTTP
	Role      string           `json:"role"`
	Applied   uint64           `json:"applied"`   // index of the last log entry that it has applied
	Committed uint64           `json:"committed"` // of the last one that it knows to be committed
	Lacks     tablesByPipeline `json:"lacks"`     // covered tables, as far as it knows them, that its file does not mention
	Delays    []api.Delay      `json:"delays"`
	Level     int              `json:"level"` // see raftstate.Level
}

// reply is the answer of a node, or the error of asking it.
type reply[T any] struct {
	answer T
	err    error
}

// survey asks all of the nodes at once, and waits for none of them longer than surveyLimit.
func survey[T any](ctx context.Context, p peers, nodes []string, kind string, body any) map[string]reply[T] {
	return surveyFor[T](ctx, surveyLimit, p, nodes, kind, body)
}

// surveyFor is survey for questions that take longer to answer.
func surveyFor[T any](ctx context.Context, limit time.Duration, p peers, nodes []string, kind string, body any) map[string]reply[T] {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var mu sync.Mutex
	var group sync.WaitGroup
	replies := make(map[string]reply[T], len(nodes))
	for _, id := range nodes {
		group.Go(func() {
			answer, err := ask[T](ctx, asking(p, id), kind, body)
			mu.Lock()
			defer mu.Unlock()
			replies[id] = reply[T]{answer, err}
		})
	}
	group.Wait()
	return replies
}

// others returns the IDs of the other nodes, without those that were added and have not come yet.
func others(s raftstate.Status) (ids []string) {
	for _, m := range s.Nodes {
		if m.ID != s.ID && m.Role != "awaited" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}
