package database

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
)

// replicaGrace is how long a replica that is down, stopped, promoted or unrelated throttles.
// Waiting longer helps no replica to catch up, and would suspend reindexes and passes for good.
const replicaGrace = 5 * time.Minute

// ThrottleCheck returns why bulk work must wait now, or the zero value. It may take as long as the
// allowed lag.
type ThrottleCheck func(context.Context) api.Throttle

// ThrottleChecks returns a check for each condition of a throttle.
func ThrottleChecks(t config.Throttle, loader source.Loader) (checks []ThrottleCheck) {
	if t.Query != "" {
		checks = append(checks, func(ctx context.Context) api.Throttle {
			switch holds, err := runThrottleQuery(ctx, loader, t.Query); {
			case err != nil: // an overloaded server may be the cause
				return api.ThrottleAfterError("the throttle query fails", err)
			case holds:
				return api.Throttle{Why: "the throttle query says so"}
			}
			return api.Throttle{}
		})
	}

	if replica, ok := loader.NewDocumentReader(source.Query{}).(source.Replicated); ok && t.ReplicaLag > 0 {
		checks = append(checks, replicaLagCheck(replica, t.ReplicaLag))
	}
	return checks
}

func replicaLagCheck(replica source.Replicated, limit time.Duration) ThrottleCheck {
	var stuckSince time.Time
	var stuckAt source.Position
	return func(ctx context.Context) api.Throttle {
		_, err := replica.ReaderOnReplica(ctx, limit)
		if err == nil || errors.Is(err, errors.ErrUnsupported) {
			stuckSince = time.Time{}
			return api.Throttle{}
		}

		behind, lags := errors.AsType[source.ReplicaBehindError](err)
		if stuckSince.IsZero() || lags && behind.At != stuckAt {
			stuckSince = time.Now()
			stuckAt = behind.At
		}

		switch {
		case time.Since(stuckSince) >= replicaGrace:
			return api.Throttle{}
		case lags:
			return api.Throttle{Why: fmt.Sprintf("the read replica lags by more than %s", limit)}
		}
		return api.ThrottleAfterError("the read replica's lag is unknown", err)
	}
}

func runThrottleQuery(ctx context.Context, loader source.Loader, sql string) (holds bool, err error) {
	value, err := loader.QueryValue(ctx, sql)
	if err != nil || value == "" {
		return false, err
	}

	if holds, err := strconv.ParseBool(value); err == nil {
		return holds, nil
	}
	number, err := strconv.ParseFloat(value, 64)
	if err != nil { // the value is left out, because it may be row data
		return false, errors.New("its result is neither a boolean nor a number")
	}
	return number > 0, nil
}

// checkThrottle checks that a pipeline's throttle query runs.
func checkThrottle(ctx context.Context, cfg *config.Config, p config.Pipeline) []kafkasync.Finding {
	if p.Throttle.Query == "" {
		return nil
	}

	holds := false
	loader, err := newCheckLoader(cfg, p)
	if err == nil {
		defer loader.Close(ctx)
		holds, err = runThrottleQuery(ctx, loader.Loader, p.Throttle.Query)
	}

	if err != nil {
		return []kafkasync.Finding{finding.Error(finding.Throttle,
			"the throttle query fails: "+kafkasync.Flatten(err).What,
			"backfills and passes wait while it fails",
			"set throttle.query to one SELECT that returns a boolean or a number")}
	}
	return []kafkasync.Finding{finding.OK(finding.Throttle, fmt.Sprintf("the throttle query runs, and is now %t", holds))}
}

// newCheckLoader returns a loader that accepts any primary.
func newCheckLoader(cfg *config.Config, p config.Pipeline) (Loader, error) {
	rules, err := route.NewWithCatchAllRule(cfg.Name, p.Name, p.Rules, p.Encoding)
	if err != nil {
		return Loader{}, err
	}
	return NewLoader(cfg, p, rules, func() source.Position { return "" }, slog.New(slog.DiscardHandler))
}
