package consumer

import "time"

// Reached is how Publisher.Await compares positions.
var Reached = positionReached

// SetPollInterval sets the offset poll interval of a consumer that is not running yet.
func (c *Consumer) SetPollInterval(d time.Duration) { c.pollInterval = d }
