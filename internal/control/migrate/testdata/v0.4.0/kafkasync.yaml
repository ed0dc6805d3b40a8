name: release4
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:24455", http: "127.0.0.1:22750"}
    - {id: b, raft: "127.0.0.1:27515", http: "127.0.0.1:20117"}
    - {id: c, raft: "127.0.0.1:20125", http: "127.0.0.1:26213"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:25620"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:24523/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release4.products, delay: 5m}
      - {match: shop.notes, topic: release4.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:24523/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release4.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:24523/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release4.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:24523/postgres"}}
    tables:
      - {match: archive.letters, topic: release4.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:24831", index: release4-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:22100", prefix: "release4:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:40535"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:22100", stream: release4-products, consumers: [indexer]}
