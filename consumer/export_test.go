package consumer

import "time"

// Reached is how Publisher.Await compares positions.
var Reached = reached

// SurveyEvery sets how often a consumer that does not run yet will compare what it reads with what the brokers have.
func (c *Consumer) SurveyEvery(d time.Duration) { c.pollInterval = d }
