package config_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestParse_LoadLimits(t *testing.T) {
	const file = `kafka: {brokers: ['k:9092']}
pipelines: [{name: shop, source: {postgres: {url: 'postgres://cdc@db/shop'%s}}, tables: [{match: public.t}], %s}]`
	const replica = ", read_url: 'postgres://cdc@r/shop'"

	// want is a part of the error, or of the printed StoreConnections, ReplicaLoads and Throttle.
	for _, test := range []struct{ source, keys, want string }{
		{replica, "backfill: all", "0 false {0s }"},
		{replica, "bulk_loads: replica, store_connections: 8", "8 true {5s }"},
		{replica, "throttle: {replica_lag: 1m, query: SELECT 1}", "0 false {1m0s SELECT 1}"},
		{replica, "throttle: {replica_lag: 1s}", "from 2s to 1h"},
		{"", "throttle: {replica_lag: 5s}", "needs a read replica"},
		{"", "bulk_loads: replica", "needs a read replica"},
		{replica, "loads: replica", "0 true {5s }"},
		{replica, "loads: primary, bulk_loads: replica", "0 true {5s }"},
		{replica, "loads: replica, bulk_loads: primary", "includes bulk loads"},
		{"", "loads: replica", "needs a read replica"},
		{"", "store_connections: 1", "from 2 to 64"},
	} {
		c, err := parse(fmt.Sprintf(file, test.source, test.keys))

		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.Pipelines[0].StoreConnections, c.Pipelines[0].ReplicaLoads, c.Pipelines[0].Throttle)
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", test.keys, got, test.want)
		}
	}
}
