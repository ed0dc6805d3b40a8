package state

import (
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// HorizonsBucket holds, for each pipeline, the horizons of its checkpoint and its gaps.
func HorizonsBucket() Bucket[[]source.Horizon] {
	return newSliceBucket("horizons/", func(h source.Horizon) DelayRule { return DelayRule{Topics: " " + string(h)} },
		func(n DelayRule) source.Horizon { return source.Horizon(strings.TrimPrefix(n.Topics, " ")) })
}
