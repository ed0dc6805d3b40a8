// Package installation keeps kafkasync from writing where another is the owner. An installation is
// one Raft cluster, and has a random id. A copy of its config file, as on staging, shares its names
// but not that id. The rule is that a place which is not empty, and which this installation has
// never written, waits for adoption:
//
//   - Name is the config file's name, which prefixes the consumer groups and the stores' topics.
//     Kafka holds its owner, because nothing else is common to two installations.
//   - Topics are a pipeline's topics. Raft holds their claims, against programs and installations
//     that do not have our name.
//
// A claim cannot know who came later, so Topics also looks for other writers before a truncate.
// The stores' targets record their owners themselves: see package store/target.
package installation
