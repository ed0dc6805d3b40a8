// Package setup holds the logic of `kafkasync check` and `kafkasync init`. It changes nothing on
// the servers, and prints nothing. The two share a package because init is built on check: it
// learns about the servers by checking drafts of the config file.
//
// # A check
//
// Check (check.go) returns a list of findings (finding.go). A server that fails is a finding too,
// so one run reports everything that is wrong.
//
//  1. This machine: the data directory and the HTTP address (check_machine.go), and the Raft
//     address, certificates and peers (check_cluster.go). If a node is running, its status informs
//     the later steps. For the config file of the systemd units, CheckFile adds what the service
//     would lack (check_service.go, environment.go).
//  2. Each pipeline's database, with the tables that its stores read (check_source.go). The source
//     cannot know who owns a replication slot, so that finding is corrected (check_pipeline.go).
//  3. Kafka, with the topics that the tables of step 2 need.
//  4. Each store (check_store.go): its query and sample documents (check_query.go, tenants.go,
//     check_session.go, check_values.go), its embeddings (check_embed.go), a test write of one
//     sample to its target, and the target's owner (check_owner.go).
//
// # An init
//
// Init.Run (init.go) fills a draft of the config file, and writes it only at the end.
//
//  1. On a terminal, questions fill in the missing flags (init_interview.go). Each answer is tried
//     at once, and asked for again if it fails (init_prompts.go). If init gives up, the answers are
//     kept as a command line (init_retry.go).
//  2. The flags become the draft (init_file.go) and its store (init_store.go, init_query.go,
//     init_embed.go), with the nodes of a cluster (init_cluster.go). The draft is rendered and
//     parsed as the node would parse it. It never contains the database password.
//  3. A database check lists the tables, which become rules (init_tables.go, init_topics.go,
//     init_bookkeeping.go).
//  4. Check runs on the draft. Then init writes the index mapping (init_settings.go) and the config
//     file. The result lists the next steps (init_result.go), with each SQL statement of the
//     findings once (init_sql.go).
//
// If the config file exists, init returns the lines for a further store (init_add_store.go,
// init_target.go), or writes the index mappings that an earlier init had no privileges to generate
// (init_rerun.go).
package setup
