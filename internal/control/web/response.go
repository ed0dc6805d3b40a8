package web

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// encodeResponse returns the documented JSON of a value. That lacks the steps of fixes, which
// processes exchange only for the status page.
func encodeResponse(v any) ([]byte, error) {
	body, err := json.Marshal(v, jsonv1.DefaultOptionsV1(),
		jsontext.EscapeForHTML(false), // read by people and jq, not inside HTML
		jsontext.WithIndent("  "),
		json.WithMarshalers(json.JoinMarshalers(
			withoutSteps(func(f *kafkasync.Fault) *step.List { return &f.Steps }),
			withoutSteps(func(g *api.Gap) *step.List { return &g.Steps }),
			withoutSteps(func(c *api.Condition) *step.List { return &c.Steps }),
			withoutSteps(func(c *condition.Condition) *step.List { return &c.Steps }),
		)))
	return append(body, '\n'), err
}

func withoutSteps[T any](stepsOf func(*T) *step.List) *json.Marshalers {
	return json.MarshalToFunc(func(enc *jsontext.Encoder, v T) error {
		if *stepsOf(&v) == "" {
			return errors.ErrUnsupported // selects the default encoding
		}

		*stepsOf(&v) = ""
		return json.MarshalEncode(enc, v)
	})
}
