package admin

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestRecoveryCause_TruncatesLongErrorText(t *testing.T) {
	const maxCause = 300
	status := pipeline.NewStatus("shop")
	fault := &kafkasync.Fault{What: strings.Repeat("ö", 2*maxCause), Risk: "all", Fix: "none"}
	status.SetState(pipeline.Stopped, fmt.Errorf("opening the source: %w", fault))

	cause, err := checkCanRecover(status.Snapshot(time.Now()), false)
	if want := strings.Repeat("ö", maxCause) + "..."; err != nil || cause != want {
		t.Errorf("got %q, %v, want %q", cause, err, want)
	}
}
