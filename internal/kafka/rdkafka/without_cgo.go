//go:build !cgo

package rdkafka

import _ "github.com/kafkasync/kafkasync/internal/kafka/rdkafka/needscgo" // fails, and names the fix
