package engine

import (
	"context"
	"net/http"
)

// setting returns a setting of an index, or of an alias's only index; "" if it is not set.
func (c *Client) setting(ctx context.Context, index, name string) (string, error) {
	var all map[string]struct{ Settings map[string]string }
	err := c.Send(ctx, http.MethodGet, Path(index, "/_settings/"+name+"?flat_settings=true"), nil, &all)
	for _, one := range all {
		return one.Settings[name], err
	}
	return "", err
}

// putSetting changes a setting of an index. nil restores the default.
func (c *Client) putSetting(ctx context.Context, index, name string, value any) error {
	return c.Send(ctx, http.MethodPut, Path(index, "/_settings"), map[string]any{name: value}, nil)
}
