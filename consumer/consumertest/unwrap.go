package consumertest

import "github.com/kafkasync/kafkasync/consumer"

// Unwrap lets the consumer see whether the handler is a Sync.
func (h *raceSafeHandler) Unwrap() consumer.Handler { return h.Handler }
