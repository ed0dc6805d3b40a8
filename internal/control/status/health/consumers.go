package health

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// rebuildingConsumersText returns a clause for the verdict, or "" if no consumer is being rebuilt.
func rebuildingConsumersText(s *api.Status) string {
	var names []string
	for _, c := range s.ExpiredConsumers {
		if c.Rebuilding {
			names = append(names, c.Group)
		}
	}

	switch len(names) {
	case 0:
		return ""
	case 1:
		return "consumer " + names[0] + " lacks messages, so all its rows are being resent"
	default:
		return "consumers " + human.ListUpTo(names, 3) + " lack messages, so all their rows are being resent"
	}
}

// ConsumerLagTime formats the age of a consumer's oldest unhandled change.
func ConsumerLagTime(c *api.Consumer) string {
	if c.LagSeconds == nil {
		return "not known"
	}
	return human.Seconds(*c.LagSeconds)
}

// ConsumerListingNote says what the list of consumers lacks, or which harmless ACL is missing. It
// returns "" if that is nothing.
func ConsumerListingNote(s *api.Status) string {
	u := cmp.Or(s.UncheckedConsumers, &api.UncheckedConsumers{})
	switch {
	case !s.ConsumersKnown:
		return ""
	case u.Groups > 0:
		return "the list may be incomplete: " + human.Pluralize(u.Groups, "consumer group") + " of the Kafka cluster could not be checked yet"
	case u.Error != "":
		return "the list may be incomplete: " + u.Error
	case u.Unremembered > 0:
		return "too many groups or topics to remember, so losses of " + human.Pluralize(u.Unremembered, "consumer group") + " may go unreported"
	case slices.ContainsFunc(s.Consumers, func(c api.Consumer) bool { return c.LagDenied }):
		return "to see the lag as a time, grant kafkasync's Kafka user the operation Read on the consumers' topics"
	case slices.ContainsFunc(s.Consumers, keepsClosedLetters):
		return "closed dead letters stay in Kafka until you grant kafkasync's Kafka user the operation Delete on the dead-letter topics"
	default:
		return ""
	}
}

func keepsClosedLetters(c api.Consumer) bool {
	return slices.ContainsFunc(c.DeadLetters, func(d api.DeadLetters) bool { return d.DeleteDenied })
}
