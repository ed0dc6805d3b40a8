package state

import "strings"

// storesMark begins the name of the note of a store: one naming, whose text is a blank and then the caller's.
const storesMark = "stores/"

// KeepStore returns the command that stores the record of a store; "" deletes it.
func KeepStore(name, record string) Name {
	c := Name{Member: storesMark + name}
	if record != "" {
		c.Namings = []Naming{{Topics: " " + record}}
	}
	return c
}

// Stores returns the records that KeepStore has stored, by the name of their store.
func (s *State) Stores() map[string]string {
	all := map[string]string{}
	for member, namings := range s.named {
		if name, ok := strings.CutPrefix(member, storesMark); ok {
			all[name] = strings.TrimPrefix(namings[0].Topics, " ")
		}
	}
	return all
}
