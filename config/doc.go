// Package config parses and validates a node's YAML config file.
//
// It either accepts the whole file or reports all of its problems at once, each with its line and
// column, an excerpt and a fix. No secret, whether it is written in the file or comes from a
// reference, appears in a problem or in a printed Config. The package makes no connections, never
// guesses the meaning of an unknown key, and sets no default that this documentation does not name.
//
// Relative paths in the config file are relative to the working directory of the process, not to
// the directory of the config file. In the container image, data_dir can be an exception
// (container.go).
//
// # Keys
//
// keys.go declares every key: its type, whether it is required, and how much of its value a problem
// may quote (key.go). The JSON Schema is generated from these declarations.
//
// # From a file to a Config
//
//  1. Load reads the file (config.go). Its text becomes tokens, with some missing quotes tolerated
//     (tokens.go), and the tokens become a YAML tree (document.go).
//  2. A reader walks the tree. It resolves aliases, and reports each unknown key with the nearest
//     known one (reader.go).
//  3. It reads each value as text, a number or a duration (scalar.go), after expanding ${NAME} and
//     ${file:PATH} (references.go). It notes the files and variables that it meets (inputs.go).
//  4. A wrong value becomes a Problem, and reading continues (problem.go). A problem in the stores
//     section is set aside in Config.StoresProblem, so that the node still runs its pipelines.
//
// # Secrets
//
// A problem quotes the file, so every character starts out hidden (excerpt.go), and only those
// known to be harmless are revealed (redact.go). print.go keeps secrets out of logs.
//
// # The sections, in reading order
//
//   - http and cluster: http.go, cluster.go
//   - kafka and registry: kafka.go, aws.go, registry.go
//   - pipelines: pipeline.go, source.go, source_replica.go, load_limits.go
//   - a pipeline's tables: rule.go, touches.go, topic.go
//   - stores: store.go, query.go, tenants.go, embed.go
package config
