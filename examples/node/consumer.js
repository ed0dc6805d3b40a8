// Syncs the Postgres table "products" to a SQLite file. This is the JavaScript equivalent of a
// KafkaSync::Consumer.
//
// If a batch fails, its offsets are not committed, and KafkaJS redelivers the batch.
import { setTimeout } from "node:timers/promises";
import { Kafka } from "kafkajs";
import sqlite from "node-sqlite3-wasm";
import pg from "pg";

// TABLE is needed only if the topic is not named after its one table.
const { DATABASE_URL, GROUP, KAFKA_BROKERS, STORE, TABLE, TOPIC } = process.env;

const UNDEFINED_TABLE = "42P01"; // an error code of Postgres

const primary = new pg.Pool({ connectionString: DATABASE_URL });
const store = new sqlite.Database(STORE);
store.exec("CREATE TABLE IF NOT EXISTS products (id INTEGER PRIMARY KEY, row TEXT, version INTEGER NOT NULL)");
store.exec("CREATE INDEX IF NOT EXISTS versions ON products (version)");

// Parses a message. A delay message gets a higher version than its original, because it repairs a
// load that came too early.
function read({ headers, value }) {
  const version = 2n * BigInt(headers.seq.toString()) + (headers.delayed ? 1n : 0n);
  return { op: headers.op.toString(), sweep: headers.sweep?.toString(), id: readId(value), version };
}

// Ids are strings throughout, because a number above 2^53 is rounded. JSON.parse would do that too,
// so the id is put in quotes first, unless `bigint: string` has done so.
function readId(value) {
  return JSON.parse(value.toString().replace(/([{,]"id":)(-?\d+)/, '$1"$2"')).id;
}

// Other tables are skipped only if TABLE is set. Otherwise a wrong name would skip every message in
// silence.
function isOurTable(table) {
  if (!TABLE && table !== `public.${TOPIC}`) {
    throw new Error(`the topic has a message of ${table}: set TABLE to the table that this program copies`);
  }
  return !TABLE || table === TABLE;
}

// Skips tombstones, which only repeat a delete, and messages for another table or consumer.
function concernsUs({ headers, value }) {
  return value !== null && isOurTable(headers.table.toString()) && (headers.for ?? GROUP).toString() === GROUP;
}

// Loads the current rows from the primary. A message only says that a row has changed.
async function load(ids) {
  if (ids.length === 0) return new Map();
  const { rows } = await primary.query("SELECT id::text, name, price::text FROM products WHERE id = ANY($1)", [ids]);
  return new Map(rows.map(({ id, name, price }) => [id, { name, price }]));
}

async function apply(messages) {
  try {
    await reload(messages);
  } catch (err) {
    if (err.code !== UNDEFINED_TABLE) throw err;
    // Messages outlive a dropped table. Delete nothing: its truncate follows, unless it is restored.
    console.error(`passing the messages of a table that does not exist: ${err.message}`);
  }
  // Truncate last: a row loaded for an older message may predate the truncate.
  for (const { version } of messages.filter((m) => m.op === "t")) {
    store.run("UPDATE products SET row = NULL, version = ? WHERE version < ?", [version, version]);
  }
}

async function reload(messages) {
  // Keep only the highest version of each row.
  const newest = new Map();
  for (const m of messages) {
    if (m.op !== "t" && !(newest.get(m.id)?.version > m.version)) newest.set(m.id, m);
  }
  let rows = await load([...newest.keys()]);
  // Postgres streams a commit to replication clients just before other sessions can see it.
  const early = [...newest.values()].filter((m) => m.op !== "d" && !rows.has(m.id)).map((m) => m.id);
  if (early.length > 0) {
    await setTimeout(100);
    rows = new Map([...rows, ...(await load(early))]);
  }
  write([...newest.values()], rows);
  for (const m of messages) {
    if (m.sweep) await sweep(2n * BigInt(m.sweep));
  }
}

// Reloads the rows stored before a finished backfill, which may have been deleted without a
// message. They get the version of the backfill's start, so that later messages still replace them.
async function sweep(before) {
  for (;;) {
    const stale = store.all("SELECT CAST(id AS TEXT) AS id FROM products WHERE version < ? LIMIT 1000", [before]);
    if (stale.length === 0) return;
    write(stale.map(({ id }) => ({ id, version: before })), await load(stale.map(({ id }) => id)));
  }
}

// The transaction must contain no await: partitions are handled concurrently on one connection.
function write(changed, rows) {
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
  // KafkaJS commits the batch's offsets when this returns.
  eachBatch: ({ batch }) => apply(batch.messages.filter(concernsUs).map(read)),
});

async function end() {
  await consumer.disconnect();
  await primary.end();
  store.close();
}
process.once("SIGTERM", end);
process.once("SIGINT", end);
