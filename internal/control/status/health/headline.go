package health

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// problemFromLastError converts a component's last error to a Problem, whose headline starts with
// headlinePrefix.
func problemFromLastError(t api.LastError, component, headlinePrefix string) Problem {
	return problemFromText(new(t.Text()), component, headlinePrefix)
}

func problemFromText(t *condition.Text, component, headlinePrefix string) Problem {
	cause := t.Cause()
	if cause == api.Hidden { // two hidden errors need not have the same cause
		cause += component
	}

	return Problem{
		What:     headlinePrefix + t.Headline(),
		Detail:   t.Details(),
		Redacted: t.Redacted,
		Risk:     t.Risk,
		Fix:      t.Fix,
		who:      component,
		cause:    cause,
	}
}
