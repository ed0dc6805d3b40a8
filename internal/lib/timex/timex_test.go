package timex

import (
	"testing"
	"time"
)

func TestChoices_DoNotDependOnOrder(t *testing.T) {
	var zero time.Time
	early := time.Unix(1, 0)
	late := time.Unix(2, 0)

	tests := []struct {
		name       string
		choose     func(a, b time.Time) time.Time
		a, b, want time.Time
	}{
		{"Later", Later, early, late, late},
		{"Later with zero", Later, zero, early, early},
		{"Earlier", Earlier, early, late, early},
		{"Earlier with zero", Earlier, zero, early, zero},
		{"EarlierKnown", EarlierKnown, early, late, early},
		{"EarlierKnown with zero", EarlierKnown, zero, late, late},
		{"EarlierKnown with two zeros", EarlierKnown, zero, zero, zero},
	}

	for _, tt := range tests {
		if got := tt.choose(tt.a, tt.b); !got.Equal(tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
		if got := tt.choose(tt.b, tt.a); !got.Equal(tt.want) {
			t.Errorf("%s, swapped: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
