package wide

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// NewClient returns a franz-go client that connects when it is first used. The further options
// override the translated ones.
func (c *Config) NewClient(further ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(slices.Concat(c.options, further)...)
	if err != nil {
		return nil, fmt.Errorf("opening franz-go: %w", err)
	}
	return client, nil
}
