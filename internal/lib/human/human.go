// Package human formats numbers, durations, lists and text for display.
package human

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Size formats a number of bytes. A negative number means unknown.
func Size(n int64) string {
	if n < 0 {
		return "not known"
	}
	if n < 1<<10 {
		return fmt.Sprintf("%d B", n)
	}

	units := []string{"KiB", "MiB", "GiB", "TiB"}
	value := float64(n) / (1 << 10)
	for len(units) > 1 && value >= 1<<10 {
		value /= 1 << 10
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", value, units[0])
}

// Seconds formats a number of seconds as "4.2 s", "1.5 min" or "2.0 h". Negative means unknown.
func Seconds(s float64) string {
	switch {
	case s < 0:
		return "not known"
	case s == 0:
		return "0 s"
	case s < 10:
		return fmt.Sprintf("%.1f s", s)
	case s < 60:
		return fmt.Sprintf("%.0f s", s)
	case s < 3600:
		return fmt.Sprintf("%.1f min", s/60)
	default:
		return fmt.Sprintf("%.1f h", s/3600)
	}
}

// TimeUntilDue formats how long it is until the next delay message is due, such as "in 5m". It
// rounds up to seconds, minutes or hours. waitingMessages is the number of messages that await
// their delay, or -1 if unknown. The due time may be nil although a message is waiting, because a
// new message is counted before its due time has been read.
func TimeUntilDue(waitingMessages int64, next *time.Time, now time.Time) string {
	switch {
	case next == nil && waitingMessages == 0:
		return "nothing"
	case next == nil:
		return "not known yet"
	}

	left := next.Sub(now)
	unit := time.Second
	switch {
	case left <= 0:
		return "now"
	case left > 24*time.Hour:
		unit = time.Hour
	case left > time.Hour:
		unit = time.Minute
	}

	// Round up, so that the message is due within the time shown.
	return "in " + Duration((left + unit - 1).Truncate(unit).Milliseconds())
}

// Duration formats milliseconds as in the config file: 30s, 5m, 1h30m, 7d.
func Duration(ms int64) string {
	text := ""
	for _, unit := range []struct {
		name string
		ms   int64
	}{{"d", 24 * 3600e3}, {"h", 3600e3}, {"m", 60e3}} {
		if n := ms / unit.ms; n > 0 {
			text += strconv.FormatInt(n, 10) + unit.name
			ms %= unit.ms
		}
	}

	if ms > 0 || text == "" {
		text += strconv.FormatFloat(float64(ms)/1000, 'f', -1, 64) + "s"
	}
	return text
}

// WithCommas formats a number with commas as thousands separators.
func WithCommas[T int | int64](n T) string {
	digits := strconv.FormatInt(int64(n), 10)
	for at := len(digits) - 3; at > 0 && digits[at-1] != '-'; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}

// FormatRate formats a number per second, without a unit. A negative rate is unknown.
func FormatRate(rate float64) string {
	switch {
	case rate < 0:
		return "not known"
	case rate > 0 && rate < 10:
		return fmt.Sprintf("%.1f", rate)
	default:
		return WithCommas(int64(rate + 0.5))
	}
}

// Pluralize formats a count with its noun, such as "1 row" or "1,000 rows".
func Pluralize(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return WithCommas(n) + " " + noun + "s"
}

// PluralizeWithoutCommas is Pluralize without thousands separators.
func PluralizeWithoutCommas(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// AbridgedList joins the first maxListed names with commas, and counts the rest.
func AbridgedList(names []string, maxListed int) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}

// ListUpTo formats names as "a, b and c". Names beyond maxListed are replaced by their count.
func ListUpTo(names []string, maxListed int) string {
	if more := len(names) - maxListed; more > 0 {
		names = append(slices.Clone(names[:maxListed]), WithCommas(more)+" more")
	}
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// List formats all names as "a, b and c".
func List(names []string) string { return ListUpTo(names, len(names)) }

// RedactSecret returns "(set)" in place of a secret, or "(none)" if the secret is empty.
func RedactSecret(secret string) string {
	if secret == "" {
		return "(none)"
	}
	return "(set)"
}

// Abbreviate cuts text after maxRunes characters, and marks the cut with "...".
func Abbreviate(text string, maxRunes int) string {
	if runes := []rune(text); len(runes) > maxRunes {
		return string(runes[:maxRunes]) + "..."
	}
	return text
}

// IndentAfterFirstLine adds a prefix to every line of text except the first.
func IndentAfterFirstLine(blanks, text string) string {
	return strings.ReplaceAll(text, "\n", "\n"+blanks)
}

// FormatNodeIDs formats node IDs as "node a", or "nodes a and b".
func FormatNodeIDs(ids []string) string {
	if len(ids) == 1 {
		return "node " + ids[0]
	}
	return "nodes " + List(ids)
}

// DescribeTenants names some tenants in a sentence.
func DescribeTenants(names []string) string {
	if len(names) == 1 {
		return "the tenant " + names[0]
	}
	return Pluralize(len(names), "tenant") + " (" + ListUpTo(names, 5) + ")"
}
