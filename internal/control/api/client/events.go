package client

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Events returns the cluster's last events, the oldest first.
func (c *Client) Events(ctx context.Context) ([]api.Event, error) {
	// A node that knows no leader lacks the latest events.
	body, err := onReadyNode(ctx, c, func(node *Client) ([]byte, error) { return node.Get(ctx, "/api/events") })
	if err != nil {
		return nil, err
	}

	var events []api.Event
	if err := json.Unmarshal(body, &events); err != nil {
		return nil, fmt.Errorf("reading the events: the server at %s is not a kafkasync node: %w", c.address, err)
	}
	return events, nil
}
