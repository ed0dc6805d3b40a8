package node

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
)

// handlePeerRequest handles a request from another node.
func (n *Node) handlePeerRequest(ctx context.Context, payload []byte) ([]byte, error) {
	var q cluster.PeerRequest[json.RawMessage]
	if err := json.Unmarshal(payload, &q); err != nil {
		return nil, fmt.Errorf("reading a request: %w", err)
	}

	switch q.Kind {
	case cluster.AskStatus:
		current, err := n.report.ClusterStatus(ctx)
		if err != nil {
			return nil, err
		}
		if string(q.Body) == "true" {
			current = current.Summarized()
		}
		return json.Marshal(current)
	case cluster.AskSelfReport:
		return json.Marshal(n.report.SelfReport())
	case cluster.AskHistory:
		return json.Marshal(n.report.History())
	case cluster.AskDeadLetters:
		return cluster.HandleRequest(q, func(group string) ([]api.DeadLetter, error) { return n.report.OwnDeadLetters(ctx, group) })

	case cluster.AskRecordEvents:
		return cluster.HandleRequest(q, func(events []api.Event) (bool, error) {
			n.events.Record(events...)
			return true, nil
		})

	case cluster.AskAcknowledge:
		return json.Marshal(n.operator.Delays.AcknowledgeLostMessages())
	case cluster.AskCommand:
		return cluster.HandleRequest(q, func(f admin.Forwarded) (admin.Outcome, error) { return n.operator.ExecuteForwarded(ctx, f) })

	case cluster.AskMissingTables:
		return cluster.HandleRequest(q, func(c cluster.Tables) (cluster.Tables, error) {
			return n.report.Pipelines.TablesMissingFromConfig(c), nil
		})
	case cluster.AskCapturesTable:
		return cluster.HandleRequest(q, func(o api.ForgetTable) (bool, error) {
			p := n.pipelines.Find(o.Pipeline)
			return p != nil && p.Captures(o.Table), nil
		})

	case cluster.AskReachability:
		return cluster.HandleRequest(q, func(c cluster.Tables) (status.Reachability, error) { return n.report.ProbeServers(ctx, c), nil })
	case cluster.AskTakeOver:
		return cluster.HandleRequest(q, func(s handoverReason) (bool, error) {
			n.handover.recordIncomingTransfer(ctx, s)
			return true, nil
		})

	case cluster.AskDropped:
		return cluster.HandleRequest(q, func(pipeline string) (bool, error) {
			has := n.operator.MarkPipelineDropped(pipeline)
			if has {
				n.log.WarnContext(ctx,
					"an operator is dropping a pipeline that is in this node's config file; the pipeline will not run on this node",
					"err", supervisor.PipelineDroppedFault(pipeline))
			}
			return has, nil
		})

	default:
		return nil, fmt.Errorf("unknown kind of request %q", q.Kind)
	}
}
