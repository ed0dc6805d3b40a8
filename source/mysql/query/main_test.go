package query

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func TestMain(m *testing.M) { devtest.Main(m) }
