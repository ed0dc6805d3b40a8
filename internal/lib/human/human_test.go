package human_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func TestSizeAndSeconds_FormatWithReadableUnits(t *testing.T) {
	for n, want := range map[int64]string{
		-1: "not known", 0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 5 << 20: "5.0 MiB", 3 << 40: "3.0 TiB",
		2 << 50: "2048.0 TiB",
	} {
		if got := human.Size(n); got != want {
			t.Errorf("%d bytes: got %q, want %q", n, got, want)
		}
	}

	for s, want := range map[float64]string{
		-1: "not known", 0: "0 s", 0.25: "0.2 s", 42.4: "42 s", 90: "1.5 min", 5400: "1.5 h",
	} {
		if got := human.Seconds(s); got != want {
			t.Errorf("%g seconds: got %q, want %q", s, got, want)
		}
	}
}

func TestTimeUntilDue_HandlesUnknownDueTime(t *testing.T) {
	for waiting, want := range map[int64]string{-1: "not known yet", 0: "nothing", 1: "not known yet"} {
		if got := human.TimeUntilDue(waiting, nil, time.Now()); got != want {
			t.Errorf("%d waiting: got %q, want %q", waiting, got, want)
		}
	}
}

func TestWithCommas_SeparatesThousands(t *testing.T) {
	for n, want := range map[int]string{
		0: "0", 999: "999", 1000: "1,000", 200001: "200,001", 1234567: "1,234,567", -1000: "-1,000",
		-100: "-100",
	} {
		if got := human.WithCommas(n); got != want {
			t.Errorf("%d: got %q, want %q", n, got, want)
		}
	}
}

func TestPluralizeWithoutCommas_HasNoThousandsSeparators(t *testing.T) {
	for n, want := range map[int]string{0: "0 tables", 1: "1 table", 1000: "1000 tables"} {
		if got := human.PluralizeWithoutCommas(n, "table"); got != want {
			t.Errorf("%d: got %q, want %q", n, got, want)
		}
	}
}
