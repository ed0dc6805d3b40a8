package record

import "time"

// The passes of a write-only target, such as an HTTP endpoint, resend all rows.
const (
	// ResendInterval is the minimum time between two periodic resends.
	ResendInterval = time.Hour
	// MaxWorkPerRow limits the pause between two resends. The pause is proportional to the duration
	// of the last resend, and at most MaxWorkPerRow of that duration counts for each row.
	MaxWorkPerRow = time.Millisecond
)

// ResendWork returns the capped duration of a resend. The duration includes any time in which the
// target was down, which must not lengthen the pause before the next resend.
func (p *Pass) ResendWork() time.Duration {
	return min(p.Ended.Sub(p.Began), time.Second+time.Duration(p.Checked)*MaxWorkPerRow)
}
