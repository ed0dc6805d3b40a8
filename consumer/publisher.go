package consumer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Publisher identifies a kafkasync pipeline, and the nodes to ask how far the pipeline has
// published.
type Publisher struct {
	// Nodes are HTTP addresses, such as "10.0.0.1:7480" or "https://10.0.0.1:7480". Any node that
	// responds is used.
	Nodes    []string
	Pipeline string       // the pipeline's name; may be empty if there is only one
	Token    string       // http.read_token of the nodes, if they have one
	Client   *http.Client // for example to trust a private CA; default http.DefaultClient
}

// BarrierAt waits until the consumer cfg.Name has handled everything that was committed to the
// database up to pos, or until ctx ends. It waits for p to publish pos, then calls Barrier.
//
// pos is a message's pos header, or the position that the database returns after a commit:
//
//	Postgres             SELECT (pg_current_wal_insert_lsn() - 1)::text
//	MySQL with GTIDs     SELECT @@GLOBAL.gtid_executed
//	MariaDB              SELECT @@GLOBAL.gtid_binlog_pos
//
// BarrierAt does not wait for delay messages, or for changes that an operator told the
// pipeline to skip. A change may also republish rows of other tables (the `touches` setting). If
// finding those rows takes a database query, their messages arrive about a second later, and
// BarrierAt does not wait for them either.
func BarrierAt(ctx context.Context, cfg Config, p Publisher, pos string) error {
	if err := p.Await(ctx, pos); err != nil {
		return err
	}
	return Barrier(ctx, cfg)
}

// The bounds of Await's polling interval. A pipeline commits its position five times a second.
const (
	minAwaitPollInterval = 50 * time.Millisecond
	maxAwaitPollInterval = 400 * time.Millisecond
)

// Await waits until all changes up to the WAL or binlog position pos are in Kafka, or until ctx
// ends. The documentation of BarrierAt shows how to get such a position from the database.
func (p Publisher) Await(ctx context.Context, pos string) error {
	if len(p.Nodes) == 0 || slices.Contains(p.Nodes, "") {
		return fmt.Errorf(`consumer: Publisher.Nodes is %q, but must list HTTP addresses such as "10.0.0.1:7480"`, p.Nodes)
	}

	for pause := minAwaitPollInterval; ; pause = min(2*pause, maxAwaitPollInterval) {
		why, err := p.whyNotPublished(ctx, pos)
		if err != nil || why == nil {
			return err
		}
		if !wait.For(ctx, pause) {
			return fmt.Errorf("consumer: waiting until everything up to %s is published: %w", pos, errors.Join(context.Cause(ctx), why))
		}
	}
}

// whyNotPublished asks the nodes in turn whether all changes up to pos are in Kafka, and returns
// (nil, nil) if they are. Otherwise it returns either a reason to keep waiting (why) or a permanent
// error (err).
func (p Publisher) whyNotPublished(ctx context.Context, pos string) (why, err error) {
	for _, node := range p.Nodes {
		s, missing := p.fetchStatus(ctx, node)
		if kafkasync.ClassOf(missing) == kafkasync.Stop {
			return nil, missing
		}

		if missing == nil {
			missing, err = s.whyNotPublished(p.Pipeline, pos)
			// A node that knows of no Raft leader may have a stale position, so try the next node.
			if missing == nil || s.Cluster.Leader != "" {
				return missing, err
			}
		}
		why = errors.Join(why, fmt.Errorf("querying node %s: %w", node, missing))
	}
	return why, nil
}

// nodeStatus is the part of a node's /api/status that Publisher reads.
type nodeStatus struct {
	Cluster   struct{ Leader string } // "" if the node knows of none
	Pipelines []struct{ Name, State, Position, Error string }
	Backfills []backfillStatus
}

// whyNotPublished returns (nil, nil) if the pipeline has published all changes up to the WAL or
// binlog position pos. If the pipeline is still behind, the result `why` describes its state. err
// is a permanent error, such as an unknown pipeline.
func (s *nodeStatus) whyNotPublished(pipeline, pos string) (why, err error) {
	var names []string
	for _, one := range s.Pipelines {
		names = append(names, one.Name)
		if pipeline != one.Name && (pipeline != "" || len(s.Pipelines) > 1) {
			continue
		}

		if one.Position != "" {
			if ok, err := positionReached(one.Position, pos); err != nil || ok {
				return nil, err
			}
		}
		return fmt.Errorf("pipeline %s (state: %s) has only reached position %q: %s",
			one.Name, one.State, one.Position, cmp.Or(one.Error, "no error was reported")), nil
	}

	return nil, fmt.Errorf("consumer: Publisher.Pipeline is %q, but must be one of the pipelines that the nodes run: %q", pipeline, names)
}

// The time and size limits of a status response. The timeout allows for the second that a node
// takes to respond while another node is unresponsive.
const (
	nodeTimeout    = 3 * time.Second
	maxStatusBytes = 16 << 20
)

// fetchStatus returns the status of a node. The error has the class Stop if the address is invalid
// or the node rejects the request.
func (p Publisher) fetchStatus(ctx context.Context, node string) (s nodeStatus, err error) {
	if !strings.Contains(node, "://") {
		node = "http://" + node
	}

	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet,
		strings.TrimSuffix(node, "/")+"/api/status?tables=summary", http.NoBody)
	if err != nil {
		return s, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  "the node's address is invalid",
			Err:   err,
			Fix:   `set Publisher.Nodes to addresses such as "10.0.0.1:7480"`,
		}
	}

	if p.Token != "" {
		req.Header.Set("Authorization", "Bearer "+p.Token)
	}

	client := p.Client
	if client == nil {
		client = http.DefaultClient
		req.Close = true // a kept connection would not follow a moved address
	}

	resp, err := client.Do(req)
	if err != nil {
		return s, p.explainProxy(&kafkasync.Fault{What: "the request has failed", Err: err}, req.URL, 0)
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxStatusBytes))
	if err != nil {
		return s, err
	}

	switch {
	case resp.StatusCode == http.StatusOK:
		if err := json.Unmarshal(body, &s); err != nil {
			return s, fmt.Errorf("the response is not a kafkasync status: %w", err)
		}
		return s, nil
	case resp.StatusCode < http.StatusInternalServerError:
		fault := &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("node %s responds with %s: %s", node, resp.Status, strings.TrimSpace(string(body))),
			Fix:   "set Publisher.Nodes to the nodes' HTTP addresses, and Publisher.Token to the nodes' http.read_token",
		}
		return s, p.explainProxy(fault, req.URL, resp.StatusCode)
	default:
		fault := &kafkasync.Fault{What: fmt.Sprintf("the node responds with %s: %s", resp.Status, strings.TrimSpace(string(body)))}
		return s, p.explainProxy(fault, req.URL, resp.StatusCode)
	}
}

// explainProxy names the proxy of the default client. The application knows that of its own client.
func (p Publisher) explainProxy(fault *kafkasync.Fault, address *url.URL, status int) error {
	if p.Client == nil {
		proxy.Explain(fault, address, status)
	}
	return fault
}
