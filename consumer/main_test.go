package consumer_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(processVariable); text != "" {
		fmt.Fprintln(os.Stderr, runProcess(text)) // the test kills the process, so runProcess returns only after an error
		os.Exit(1)
	}
	devtest.Main(m)
}
