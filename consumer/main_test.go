package consumer_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(processVariable); text != "" {
		// The test kills the process, so runProcess returns only after an error.
		fmt.Fprintln(os.Stderr, runProcess(text))
		os.Exit(1)
	}
	devtest.Main(m)
}
