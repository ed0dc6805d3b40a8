package diagnosis

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Processes of other releases send these texts, and no field says the same.
func TestRecognizedTexts_KeepReleasedWording(t *testing.T) {
	for got, want := range map[string]string{
		record.FixReindexing:  "wait for the reindex; 'kafkasync store list' shows the progress",
		api.ReasonNotCaptured: "the table is not captured",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
