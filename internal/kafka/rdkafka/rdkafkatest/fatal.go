// Package rdkafkatest injects errors into librdkafka. It is a package because test files cannot
// use cgo.
package rdkafkatest

// #include "../librdkafka.h"
// static void raise_fatal(void *rk, int code) {
//   rd_kafka_test_fatal_error(rk, code, "injected by a test");
// }
import "C"

import (
	"reflect"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// RaiseFatal makes the producer raise a fatal error.
func RaiseFatal(p *rdkafka.Producer, code ck.ErrorCode) {
	C.raise_fatal(reflect.ValueOf(p).Elem().FieldByName("handle").UnsafePointer(), C.int(code))
}
