package client

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Events returns the cluster's last events, the oldest first.
func (c *Client) Events(ctx context.Context) ([]api.Event, error) {
	// This selects a node that knows the leader, if there is one. The others lack the latest
	// events.
	if err := c.selectReadyNode(ctx); err != nil {
		return nil, err
	}

	_, body, err := c.get(ctx, "/api/events")
	if err != nil {
		return nil, err
	}

	var events []api.Event
	if err := json.Unmarshal(body, &events); err != nil {
		return nil, fmt.Errorf("reading the events: the server at %s is not a kafkasync node: %w", c.address, err)
	}
	return events, nil
}
