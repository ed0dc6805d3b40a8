package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// askNext is how long to wait for a node before another one is asked as well: a frozen node accepts
// connections and never answers. A node answers a little earlier than that while another one is frozen.
const askNext = 1500 * time.Millisecond

// Answer is the status of the cluster as a node has returned it.
type Answer struct {
	Status api.Status
	Raw    []byte // as received: a newer node may send fields that status lacks
}

// Status asks the nodes for the status until one answers that knows a leader. If none does, it returns the
// answer of a node without a leader, preferably of a member of the cluster.
func (c *Client) Status(ctx context.Context) (Answer, error) {
	return firstOf(ctx, c, askOne, func(a Answer) rank {
		switch {
		case a.Status.Cluster.Leader != "":
			return enough
		case a.Status.Cluster.ID != "": // a member can tell why there is no leader; a node with an empty data directory cannot
			return better
		}
		return fallback
	})
}

// LeaderStatus is Status for what only a leader is sure to know: a node that has just started answers as if there were nothing.
func (c *Client) LeaderStatus(ctx context.Context) (api.Status, error) {
	a, err := c.Status(ctx)
	if err == nil && a.Status.Cluster.Leader == "" {
		err = &kafkasync.Fault{What: "this command needs the leader, but the cluster has no leader", Fix: "run 'kafkasync status' to see why there is no leader"}
	}
	return a.Status, err
}

func askOne(ctx context.Context, node *Client) (Answer, error) {
	body, err := node.Get(ctx, "/api/status")
	if err != nil {
		return Answer{}, err
	}
	a := Answer{Raw: body}
	if err := json.Unmarshal(body, &a.Status); err != nil {
		return Answer{}, fmt.Errorf("reading the status: the server at %s is not a kafkasync node: %w", node.address, err)
	}
	return a, nil
}

// findReady makes a node that is ready the one that is asked, or one that answers if none is ready. A node without a leader
// answers, too, and cannot carry a command out. A command is sent to this node only: another one could carry it out a second time.
func (c *Client) findReady(ctx context.Context) error {
	if len(c.others) == 0 {
		return nil
	}
	_, err := firstOf(ctx, c, func(ctx context.Context, node *Client) (ready bool, err error) {
		code, _, err := node.send(ctx, http.MethodGet, "/readyz", nil)
		return code == http.StatusOK, err
	}, func(ready bool) rank {
		if ready {
			return enough
		}
		return fallback
	})
	return err
}

// rank says how useful an answer is.
type rank int

const (
	fallback rank = iota
	better
	enough // no further node is asked
)

// reply is the result of asking one node.
type reply[T any] struct {
	address string
	answer  T
	err     error
}

// firstOf asks one node after the other, and returns the first answer that is enough, else the best one. The
// next node is asked once the one before has failed, has not answered enough, or has been silent for askNext.
// The node that gave the answer is asked first the next time.
func firstOf[T any](ctx context.Context, node *Client, one func(context.Context, *Client) (T, error), rankOf func(T) rank) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	left := append([]string{node.address}, node.others...)
	replies := make(chan reply[T], len(left))
	var asked []string
	next := func() {
		address := left[0]
		left, asked = left[1:], append(asked, address)
		alone := node.only(address)
		go func() {
			answer, err := one(ctx, alone)
			replies <- reply[T]{address, answer, err}
		}()
	}
	next()
	timer := time.NewTimer(askNext)
	defer timer.Stop()
	var best *reply[T]
	var failed *kafkasync.Fault // why a node could not be asked
	for waiting := 1; waiting > 0; {
		select {
		case l := <-replies:
			waiting--
			switch {
			case l.err == nil && rankOf(l.answer) == enough:
				node.prefer(l.address)
				return l.answer, nil
			case l.err == nil:
				if best == nil || rankOf(l.answer) >= rankOf(best.answer) {
					best = &l
				}
			case !kafkasync.Unreachable(l.err):
				return l.answer, l.err // the node does answer, and another one would answer the same
			case failed == nil || strings.HasPrefix(failed.What, noAnswer): // that TLS fails says more than that nobody listens
				errors.As(l.err, &failed)
			}
		case <-timer.C:
			if best != nil && len(left) == 0 { // a node that is silent for so long hardly knows more
				node.prefer(best.address)
				return best.answer, nil
			}
		}
		if len(left) > 0 && ctx.Err() == nil {
			next()
			waiting++
		}
		timer.Reset(askNext)
	}
	if best != nil {
		node.prefer(best.address)
		return best.answer, nil
	}
	var none T
	if strings.HasPrefix(failed.What, noAnswer) {
		failed.What = noAnswer + strings.Join(asked, " or ")
	}
	return none, failed
}

// only returns a client that asks a single node.
func (c *Client) only(address string) *Client {
	alone := *c
	alone.address, alone.others = address, nil
	return &alone
}

// prefer makes a node the one that is asked first.
func (c *Client) prefer(address string) {
	all := append([]string{c.address}, c.others...)
	at := slices.Index(all, address)
	c.address, c.others = address, slices.Concat(all[at+1:], all[:at])
}

// noAnswer is the beginning of the error that names the nodes that do not answer.
const noAnswer = "no node responds at "
