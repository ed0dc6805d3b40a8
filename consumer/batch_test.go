package consumer

import "testing"

func TestDecoderCopy_DistinguishesEmptyFromNil(t *testing.T) {
	var d decoder
	if empty, null := d.copy([]byte{}), d.copy(nil); empty == nil || null != nil {
		t.Errorf("got %#v and %#v, want an empty slice and nil", empty, null)
	}
}
