// Syncs the Postgres table "products" to a SQLite file. This is the JavaScript equivalent of a KafkaSync::Consumer.
//
// If a batch fails, its offsets are not committed, and KafkaJS redelivers the batch.
import { setTimeout } from "node:timers/promises";
import { Kafka } from "kafkajs";
import sqlite from "node-sqlite3-wasm";
import pg from "pg";

const { DATABASE_URL, GROUP, KAFKA_BROKERS, STORE, TOPIC } = process.env;

const primary = new pg.Pool({ connectionString: DATABASE_URL });
const store = new sqlite.Database(STORE);
store.exec("CREATE TABLE IF NOT EXISTS products (id INTEGER PRIMARY KEY, row TEXT, version INTEGER NOT NULL)");
store.exec("CREATE INDEX IF NOT EXISTS versions ON products (version)");

// What a message says: its headers, the row's id, and its version. A delay message repairs what its message was too early for.
// An id above 2^53 needs `bigint: string` in the file of kafkasync.
function read({ headers, value }) {
  const version = 2n * BigInt(headers.seq.toString()) + (headers.delayed ? 1n : 0n);
  return { op: headers.op.toString(), sweep: headers.sweep?.toString(), id: JSON.parse(value).id, version };
}

// A tombstone follows its delete, and tells nothing new. A message may be for one consumer alone.
function concernsUs({ headers, value }) {
  return value !== null && (headers.for ?? GROUP).toString() === GROUP;
}

// The rows that exist, from the primary: what it has counts, not what a message says.
async function load(ids) {
  const { rows } = await primary.query("SELECT id, name, price::text FROM products WHERE id = ANY($1)", [ids]);
  return new Map(rows.map(({ id, name, price }) => [Number(id), { name, price }]));
}

async function apply(messages) {
  // Each row once, with its highest version.
  const newest = new Map();
  for (const m of messages) {
    if (m.op !== "t" && !(newest.get(m.id)?.version > m.version)) newest.set(m.id, m);
  }
  let rows = await load([...newest.keys()]);
  // Postgres sends a commit to the readers of its log a moment before others see it.
  const early = [...newest.values()].filter((m) => m.op !== "d" && !rows.has(m.id)).map((m) => m.id);
  if (early.length > 0) {
    await setTimeout(100);
    rows = new Map([...rows, ...(await load(early))]);
  }
  write([...newest.values()], rows, messages.filter((m) => m.op === "t"));
  for (const m of messages) {
    if (m.sweep) await sweep(2n * BigInt(m.sweep));
  }
}

// Looks up what is stored from before a backfill that has ended: no message may have told that it was deleted.
// It is stored as of the beginning of the backfill, so that messages since then, which may still come, replace it.
async function sweep(before) {
  for (;;) {
    const stale = store.all("SELECT id FROM products WHERE version < ? LIMIT 1000", [before]);
    if (stale.length === 0) return;
    write(stale.map(({ id }) => ({ id, version: before })), await load(stale.map(({ id }) => id)), []);
  }
}

// One transaction, without an await in it: partitions are handled side by side, over one connection.
function write(changed, rows, truncates) {
  store.exec("BEGIN");
  try {
    for (const { id, version } of changed) {
      const row = rows.has(id) ? JSON.stringify(rows.get(id)) : null; // a deleted row keeps its version
      store.run(
        `INSERT INTO products VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE
         SET row = excluded.row, version = excluded.version WHERE version <= excluded.version`,
        [id, row, version],
      );
    }
    // Afterwards: what was loaded for an older message may be from before the truncate.
    for (const { version } of truncates) {
      store.run("UPDATE products SET row = NULL, version = ? WHERE version < ?", [version, version]);
    }
    store.exec("COMMIT");
  } catch (err) {
    store.exec("ROLLBACK");
    throw err;
  }
}

const consumer = new Kafka({ brokers: KAFKA_BROKERS.split(",") }).consumer({ groupId: GROUP });
consumer.on(consumer.events.CRASH, ({ payload }) => {
  if (!payload.restart) process.exit(1); // KafkaJS has given up: whoever starts us again makes it begin anew
});
await consumer.connect();
await consumer.subscribe({ topics: [TOPIC], fromBeginning: true });
await consumer.run({
  partitionsConsumedConcurrently: 3,
  // The batch is committed when this has returned.
  eachBatch: ({ batch }) => apply(batch.messages.filter(concernsUs).map(read)),
});

async function end() {
  await consumer.disconnect();
  await primary.end();
  store.close();
}
process.once("SIGTERM", end);
process.once("SIGINT", end);
