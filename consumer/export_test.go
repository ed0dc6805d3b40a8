package consumer

import "time"

// Reached is how Publisher.Await compares positions.
var Reached = positionReached

// SurveyEvery sets the offset poll interval of a consumer that is not running yet.
func (c *Consumer) SurveyEvery(d time.Duration) { c.pollInterval = d }
