package config

import (
	"cmp"
	"time"
)

// Throttle says when a pipeline's bulk work must wait.
type Throttle struct {
	ReplicaLag time.Duration // the lag of the read replica from which it waits; 0: no limit
	Query      string        // it waits while this SQL returns true or a positive number
}

// IsSet reports whether the pipeline has a throttle.
func (t Throttle) IsSet() bool { return t != Throttle{} }

// defaultReplicaLag is Throttle.ReplicaLag if bulk loads read the replica.
const defaultReplicaLag = 5 * time.Second

// readLoadLimits reads the settings for the load of a pipeline's stores. c has its source.
func (r *reader) readLoadLimits(p *yamlMapping, c *Pipeline) {
	requireReplica := func(o *yamlMapping, key string) {
		if f, ok := o.get(key); ok && c.Postgres.ReadURL == "" && c.MySQL.ReadURL == "" {
			r.reportConflict(f.key, f.path+" needs a read replica", "set read_url in the pipeline's source")
		}
	}

	c.StoreConnections = p.readNumber("store_connections")

	if t, ok := p.readSection("throttle"); ok {
		c.Throttle.ReplicaLag, _ = t.readDuration("replica_lag", 2*time.Second, time.Hour, "write a duration from 2s to 1h, such as 5s")
		requireReplica(t, "replica_lag")
		c.Throttle.Query = t.readText("query")
	}

	bulkLoads := p.readEnum("bulk_loads")
	if bulkLoads == "replica" {
		requireReplica(p, "bulk_loads")
	}

	c.AllReplicaLoads = p.readEnum("loads") == "replica"
	if c.AllReplicaLoads {
		requireReplica(p, "loads")
		if f, ok := p.get("bulk_loads"); ok && bulkLoads == "primary" {
			r.reportConflict(f.key, f.path+" is primary, but loads: replica includes bulk loads", "remove bulk_loads")
		}
	}

	c.ReplicaLoads = c.AllReplicaLoads || bulkLoads == "replica"
	if c.ReplicaLoads {
		c.Throttle.ReplicaLag = cmp.Or(c.Throttle.ReplicaLag, defaultReplicaLag)
	}
}
