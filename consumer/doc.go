// Package consumer keeps an application's own data store in sync with a database. It consumes
// kafkasync's topics and passes their messages to a [Handler]. [Sync] is a Handler that loads,
// upserts and deletes the rows of one table. [OnChange] is one for effects, which gets the old and
// new values of tracked columns. [Tables] combines the handlers of several tables, and [Pipelines]
// those of several databases. The package needs no database driver.
//
//	group -> partitions -> batch, each row once -> Handler -> committed offset
//
// # Guarantees
//
// Delivery is at least once. The batches of a partition arrive in order and one at a time (but
// see Config.Overtake), and an offset is committed only when all messages before it are done. For
// side effects that must not be repeated, Config.LoadOffset keeps the offsets in the application's
// own database.
//
// A failing or slow handler delays only its own partition and does not block heartbeats. A panic in
// a handler ends the process (but see Sync.Isolate). Config.Memory bounds the buffered messages.
//
// Nothing is skipped: a failed batch is retried indefinitely, and [Status] reports it. Only
// Config.DeadLetters stops the retries, for individual messages. The consumer never moves to
// another offset silently: see Config.OnGap.
//
// # From Kafka to a committed offset
//
// A product is updated, and kafkasync publishes a message with the product's id.
//
//  1. [Consumer.Run] joins the consumer group (consumer.go, kafka.go). One goroutine then polls the
//     group, and reacts to its rebalances (member.go).
//  2. The group assigns the message's partition to this process. Reading starts at the committed
//     offset, or at Config.Start if there is none (start.go).
//  3. The message is read together with the others that have arrived (partition.go). Of several
//     messages about one product, the batch keeps only the newest (batch.go, merge.go).
//  4. A goroutine for the partition takes the batch (worker.go). It waits for a free slot (gate.go)
//     and, with Config.Primary, until the update is visible in the database (primary.go).
//  5. The handler is called. Sync decodes the id (id.go), loads the product, and upserts it with
//     its [Version], or deletes it if it no longer exists (sync.go).
//  6. The handler returns nil, so the batch is done. The polling goroutine commits the offset after
//     it. A crash before that commit repeats the batch, but loses nothing.
//
// # What can go wrong
//
//   - The handler fails. The batch is retried with backoff, or only the messages that the handler
//     has marked with [Failed] (failed.go). These may end up as dead letters (dead_letters.go),
//     which [Redrive] sends back (redrive.go), and which are open until their rows succeed
//     (dead_letters_resolve.go). The later messages of a Sync do not wait meanwhile (pass.go).
//   - The partition is revoked, or Run is stopping. The handler has Config.Drain to finish, and its
//     offset is committed before the next owner starts (leave.go).
//   - Kafka has deleted messages before they were read (gap.go), or has expired the offsets of an
//     idle group (expiry.go). A Sync reports that with its offsets, and is rebuilt (report.go).
//   - A partition stalls, has no owner, or its topic is recreated. Kafka's client reports none of
//     this, so the consumer compares its progress with the brokers' offsets (poll.go, owners.go).
//   - A row was deleted without a message. Sync removes it after a backfill (sync_stale.go).
//
// # Reading order
//
// Read config.go, and then the files in the order above. The others can be read on their own:
//
//   - tables.go, pipelines.go, dispatch.go: one batch for several handlers
//   - on_change.go and the other on_change files: [OnChange]; row.go: its values, and [Payload]
//   - sync_isolate.go, sync_collate.go: rows that cannot be loaded, and ids in another spelling
//   - offsets.go: offsets in the application's database
//   - overtake.go: small transactions ahead of a backlog
//   - replica.go: waiting for a read replica
//   - status.go, faults.go: the state and the errors that an operator sees
//   - lag.go, skip.go, offset_client.go: [Lag], [Reset], [Skip] and [Barrier], from outside
//   - verify.go and the other verify files: [Verify]
//   - publisher.go, publisher_position.go: waiting until a change is published
//   - sender.go, topic.go: the producer of dead letters, and their topic
//   - cursor.go: how kafkasync's own stores read ahead
//
// Package opensearch is a ready destination for Sync. Package consumertest tests a handler without
// a broker, and package metrics exports the Status to Prometheus.
package consumer
