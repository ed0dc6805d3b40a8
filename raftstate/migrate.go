package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// maxMigrationSteps keeps a faulty Migration from filling the disks with commands.
const maxMigrationSteps = 10

// Migration returns commands that bring the contents of a state closer to today's format, or none
// once they have it. The commands are applied in any order, and then it is called again. It must
// neither change nor keep the state.
type Migration func(*state.State) ([]state.Command, error)

// migrate runs Config.Migration, unless the state has today's format. It stores the format's number
// last, so the next leader continues after a crash. The caller has applied all committed entries.
func (n *Node) migrate(ctx context.Context) error {
	if n.machine.isMigrated() {
		return nil
	}

	select {
	case n.migrating <- struct{}{}:
		defer func() { <-n.migrating }()
	case <-ctx.Done():
		return fmt.Errorf("waiting for the migration of the cluster's state: %w", context.Cause(ctx))
	}

	for step := 0; !n.machine.isMigrated(); step++ {
		if step == maxMigrationSteps {
			return fmt.Errorf("the migration of the cluster's state to format %d has not ended after %d steps", format.Number, step)
		}
		if err := n.runMigrationStep(ctx); err != nil {
			return fmt.Errorf("migrating the cluster's state to format %d: %w", format.Number, err)
		}
	}
	return nil
}

func (n *Node) runMigrationStep(ctx context.Context) error {
	commands, err := n.machine.plan(n.cfg.Migration)
	if err != nil {
		return err
	}
	if len(commands) == 0 {
		commands = append(commands, state.PutFormat(format.Number))
	}

	return storeConcurrently(ctx, commands, n.appendCommand)
}

func (m *stateMachine) isMigrated() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.state.Format() >= format.Number
}

func (m *stateMachine) plan(migration Migration) ([]state.Command, error) {
	if migration == nil {
		return nil, nil
	}

	m.mu.RLock()
	defer m.mu.RUnlock()
	return migration(&m.state)
}

// requireKnownFormat returns an error if a newer program has migrated the state.
func requireKnownFormat(s *state.State) error {
	if stored := s.Format(); stored > format.Number {
		return fmt.Errorf("the state has format %d, but this program has format %d: %w", stored, format.Number, state.ErrNewer)
	}
	return nil
}
