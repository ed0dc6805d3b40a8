package report

import (
	"testing"
	"time"
)

func TestPercentile_ReturnsInputValueWithoutInterpolating(t *testing.T) {
	values := make([]time.Duration, 1000)
	for i := range values {
		values[i] = time.Duration(1000 - i)
	}

	for p, want := range map[int]time.Duration{0: 1, 50: 500, 99: 990, 100: 1000} {
		if got := Percentile(values, p); got != want {
			t.Errorf("got %d for %d %%, want %d", got, p, want)
		}
	}

	if got := Percentile(values[:1], 99); got != 1000 {
		t.Errorf("got %d for a single value, want 1000", got)
	}
}

func TestMedian_AveragesMiddleValuesOfEvenCount(t *testing.T) {
	if got := Median([]float64{400, 100, 300, 200}); got != 250 {
		t.Errorf("got %v, want 250", got)
	}
}
