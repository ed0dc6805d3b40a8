package findings

import "time"

// maxClockOffset is the largest tolerated difference between the server's clock and the local one.
const maxClockOffset = 2 * time.Second

// CheckClock reports how far the server's clock is ahead of the local clock.
func (l *List) CheckClock(id, server string, offset time.Duration) {
	if offset.Abs() <= maxClockOffset {
		l.Okf(id, "the clocks of the server and this machine agree")
		return
	}
	direction := "ahead"
	if offset < 0 {
		direction = "behind"
	}
	l.Warnf(id, "kafkasync corrects its own lag and pacing, but consumers get the server's time in the message header ts",
		"synchronize the clocks of both machines (NTP)",
		"the clocks of %s and this machine differ by %s: the server is %s", server, offset.Abs().Round(time.Second), direction)
}
