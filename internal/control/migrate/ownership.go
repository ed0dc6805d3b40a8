package migrate

import (
	"crypto/rand"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// planInstallationID gives a new cluster its id, and an old one that has never had a store. The id
// is random, because staging is often a clone of production's config file and database.
func planInstallationID(s *state.State) []state.Command {
	if state.OwnershipBucket().Get(s, state.InstallationKey) != "" {
		return nil
	}
	return []state.Command{state.OwnershipBucket().Put(state.InstallationKey, rand.Text())}
}

// planClaims lets the pipelines that have run before format 13 keep their topics, in which no
// message names its installation.
func planClaims(s *state.State) (commands []state.Command) {
	for _, p := range new(state.Lister).Pipelines(s) {
		hasRun := p.Position != "" || len(p.Covered) > 0
		if hasRun && state.InheritancesBucket().Get(s, p.Name) == state.InheritsNothing {
			commands = append(commands, state.InheritancesBucket().Put(p.Name, state.InheritsAll))
		}
	}

	// A crash could store the commands of one step in part, so this has a step of its own.
	const unnamed = ""
	inherits := len(state.InheritancesBucket().All(s)) > 0
	if inherits && state.PredecessorsBucket().Get(s, state.InstallationKey) == nil {
		commands = append(commands, state.PredecessorsBucket().Put(state.InstallationKey, []string{unnamed}))
	}
	return commands
}
