package opensearch

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestDataLossCheck_NoticesCopyOnAnotherCluster(t *testing.T) {
	const generation = "20261121-103000"
	var name, uuid string
	x := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
		const index = `{%q:{"mappings":{"_meta":{"kafkasync":{"mark":7}}},"settings":{"index":{"uuid":%q}}}}`
		return http.StatusOK, fmt.Sprintf(index, name, uuid)
	})
	name = x.indexName(generation)

	for _, uuid = range []string{"first", "first", "copy"} {
		err := x.CheckAndRaiseDataLossCounter(t.Context(), generation, 7, 7)
		if errors.Is(err, target.ErrDataLost) != (uuid == "copy") {
			t.Errorf("got %v for the index %q, want data loss only for the copy", err, uuid)
		}
	}
}
