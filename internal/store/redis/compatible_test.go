package redis

import (
	"context"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// commandHook is a hook that wraps each command, to make Redis behave like a compatible server.
type commandHook func(cmd goredis.Cmder, run func() error) error

func (commandHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (commandHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

func (h commandHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		return h(cmd, func() error { return next(ctx, cmd) })
	}
}

func targetWithHook(t *testing.T, hook commandHook) target.Target {
	t.Helper()
	made, err := New(Config{URL: devtest.Redis(t).URL(), Prefix: devtest.Topic(t) + ":"})
	if err != nil {
		t.Fatal(err)
	}
	made.Writer.(*keyspace).client.AddHook(hook)
	return made
}

func TestScripts_DeclareEveryKeyForDragonfly(t *testing.T) {
	tier.Set(t, tier.Integration)
	const strict = `
local declared = {}
for _, key in ipairs(KEYS) do declared[key] = true end
local function checked(call) return function(command, key, ...)
	if not declared[key] then error('script tried accessing undeclared key ' .. key) end
	return call(command, key, ...)
end end
local redis = {call = checked(redis.call), pcall = checked(redis.pcall)}
`
	storetest.Run(t, func(t *testing.T) target.Target {
		return targetWithHook(t, func(cmd goredis.Cmder, run func() error) error {
			if args := cmd.Args(); cmd.Name() == "eval" {
				args[1] = strict + args[1].(string)
			}
			return run()
		})
	})
}

func TestPreflightCheck_FailsIfDragonflyOrUpstashIsConfiguredToEvictKeys(t *testing.T) {
	tier.Set(t, tier.Integration)
	for policy, evicts := range map[string]bool{
		"eviction":            true,
		"optimistic-volatile": true,
		"noeviction":          false,
		"volatile-ttl":        false,
		"":                    false,
	} {
		made := targetWithHook(t, func(cmd goredis.Cmder, run func() error) error {
			if info, ok := cmd.(*goredis.InfoCmd); ok {
				info.SetVal(map[string]map[string]string{
					"Memory": {"maxmemory": "1000000", "maxmemory_policy": policy},
				})
				return nil
			}
			return run()
		})

		err := made.Writer.TryWrite(t.Context(), target.Document{})
		if (err != nil) != evicts || evicts && !strings.Contains(err.Error(), policy) {
			t.Errorf("%q: got %v, want an error that names the policy: %t", policy, err, evicts)
		}
		if err := made.Writer.(*keyspace).Close(); err != nil {
			t.Error(err)
		}
	}
}
