package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// hedgeDelay is how long to wait for a node's response before also querying the next node. A frozen
// node accepts connections but never responds. A healthy node responds within hedgeDelay, even if
// one of its peers is frozen.
const hedgeDelay = 1500 * time.Millisecond

// statusPatience is how long the status waits for a silent node if no other node knows the leader.
// It outlasts a stall of two seconds, and the node's wait for the election that follows.
const statusPatience = 5 * time.Second

// StatusResponse is the cluster status as returned by one node.
type StatusResponse struct {
	Status api.Status
	Raw    []byte // as received
}

// Status returns the cluster status from the first responding node that knows the leader. If no
// node knows a leader, it returns another response, preferably from a node that has joined the
// cluster.
func (c *Client) Status(ctx context.Context) (StatusResponse, error) {
	return c.fetchStatus(ctx, "/api/status")
}

// Summary is like Status, but asks for the summary: see api.Status.Summarized.
func (c *Client) Summary(ctx context.Context) (StatusResponse, error) {
	return c.fetchStatus(ctx, "/api/status?tables=summary")
}

func (c *Client) fetchStatus(ctx context.Context, path string) (StatusResponse, error) {
	fetch := func(ctx context.Context, node *Client) (StatusResponse, error) {
		return fetchNodeStatus(ctx, node, path)
	}

	return queryWithFailover(ctx, c, statusPatience, fetch, func(a StatusResponse) rank {
		switch {
		case a.Status.Cluster.Leader != "":
			return enough
		case a.Status.Cluster.ID != "": // a member can tell why there is no leader; a node with an empty data directory cannot
			return better
		}
		return fallback
	})
}

// LeaderStatus is like Status, but fails if the cluster has no leader. Without a leader the status
// may be incomplete: a node that has just started reports an empty state.
func (c *Client) LeaderStatus(ctx context.Context) (api.Status, error) {
	a, err := c.Status(ctx)
	if err == nil && a.Status.Cluster.Leader == "" {
		err = &kafkasync.Fault{
			What: "this command needs the leader, but the cluster has no leader",
			Fix:  "run 'kafkasync status' to see why there is no leader",
		}
	}
	return a.Status, err
}

func fetchNodeStatus(ctx context.Context, node *Client, path string) (StatusResponse, error) {
	body, err := node.Get(ctx, path)
	if err != nil {
		return StatusResponse{}, err
	}
	a := StatusResponse{Raw: body}
	if err := json.Unmarshal(body, &a.Status); err != nil {
		return StatusResponse{}, fmt.Errorf("reading the status: the server at %s is not a kafkasync node: %w", node.address, err)
	}
	return a, nil
}

// onReadyNode sends a request to the node that selectReadyNode chooses. If that node declines the
// request, it chooses again among the others.
func onReadyNode[T any](ctx context.Context, c *Client, request func(node *Client) (T, error)) (answer T, err error) {
	var declined error
	for left := *c; ; left.address, left.others = left.others[0], left.others[1:] {
		if err = left.selectReadyNode(ctx); err == nil {
			answer, err = request(&left)
			c.setCurrentNode(left.address)
		}

		switch {
		case isDeclined(err) && len(left.others) > 0:
			declined = err
		case declined != nil && errors.Is(err, syscall.ECONNREFUSED):
			return answer, declined
		default:
			return answer, err
		}
	}
}

// selectReadyNode chooses the node that will receive a command. It prefers a ready node, because a
// node without a leader has to wait for one, and falls back to any node that responds. A command
// that was sent never fails over, because a second node could execute it again.
func (c *Client) selectReadyNode(ctx context.Context) error {
	if len(c.others) == 0 {
		return nil
	}

	_, err := queryWithFailover(ctx, c, hedgeDelay, func(ctx context.Context, node *Client) (ready bool, err error) {
		code, _, err := node.send(ctx, http.MethodGet, "/readyz", "", nil)
		return code == http.StatusOK, err
	}, func(ready bool) rank {
		if ready {
			return enough
		}
		return fallback
	})
	return err
}

// rank orders responses by usefulness.
type rank int

const (
	fallback rank = iota
	better
	enough // ends the search
)

// reply is the result of a request to one node.
type reply[T any] struct {
	address string
	answer  T
	err     error
}

// queryWithFailover queries one node after another until a response is good enough according to
// rankOf. If none is, it returns the highest-ranked response. It tries the next node when the
// previous one fails, gives an insufficient response, or has not responded within hedgeDelay. The
// node whose response is returned becomes the current node.
//
// Once all nodes are asked and one has responded, it waits for the others no longer than patience.
func queryWithFailover[T any](
	ctx context.Context, node *Client, patience time.Duration, queryNode func(context.Context, *Client) (T, error), rankOf func(T) rank,
) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	left := append([]string{node.address}, node.others...)
	replies := make(chan reply[T], len(left))
	var asked []string
	next := func() {
		address := left[0]
		left = left[1:]
		asked = append(asked, address)
		alone := node.forSingleNode(address)
		go func() {
			answer, err := queryNode(ctx, alone)
			replies <- reply[T]{address, answer, err}
		}()
	}

	next()
	timer := time.NewTimer(hedgeDelay)
	defer timer.Stop()

	var best *reply[T]
	var failed *kafkasync.Fault // why a node was unreachable
	var declined error
	for waiting := 1; waiting > 0; {
		select {
		case l := <-replies:
			waiting--
			switch {
			case l.err == nil && rankOf(l.answer) == enough:
				node.setCurrentNode(l.address)
				return l.answer, nil
			case l.err == nil:
				if best == nil || rankOf(l.answer) >= rankOf(best.answer) {
					best = &l
				}
			case isDeclined(l.err):
				declined = l.err
			case !kafkasync.Unreachable(l.err):
				return l.answer, l.err // the node is reachable, and the others would return the same error
			case failed == nil || !isTLSError(failed): // a TLS error is more informative than a refused connection
				errors.As(l.err, &failed)
			}
		case <-timer.C:
			if best != nil && len(left) == 0 { // a node this slow is unlikely to have a better response
				node.setCurrentNode(best.address)
				return best.answer, nil
			}
		}

		if len(left) > 0 && ctx.Err() == nil {
			next()
			waiting++
		}
		if len(left) > 0 {
			timer.Reset(hedgeDelay)
		} else {
			timer.Reset(patience)
		}
	}

	if best != nil {
		node.setCurrentNode(best.address)
		return best.answer, nil
	}

	var none T
	if declined != nil {
		return none, declined
	}
	if !isTLSError(failed) {
		failed.What = noResponsePrefix + strings.Join(asked, " or ")
	}
	return none, failed
}

// forSingleNode returns a client for a single node, without failover.
func (c *Client) forSingleNode(address string) *Client {
	alone := *c
	alone.address = address
	alone.others = nil
	return &alone
}

// setCurrentNode makes the node at address the current node, which is tried first.
func (c *Client) setCurrentNode(address string) {
	all := append([]string{c.address}, c.others...)
	at := slices.Index(all, address)
	c.address = address
	c.others = slices.Concat(all[at+1:], all[:at])
}

// noResponsePrefix is the prefix of the error message that lists the unreachable nodes.
const noResponsePrefix = "no node responds at "
