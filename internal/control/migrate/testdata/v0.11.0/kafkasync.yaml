name: release11
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:25395", http: "127.0.0.1:28868"}
    - {id: b, raft: "127.0.0.1:27976", http: "127.0.0.1:28743"}
    - {id: c, raft: "127.0.0.1:27793", http: "127.0.0.1:22467"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:25131"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:26622/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release11.products, delay: 5m}
      - {match: shop.notes, topic: release11.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:26622/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release11.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:26622/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release11.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:26622/postgres"}}
    tables:
      - {match: archive.letters, topic: release11.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:22449", index: release11-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:20692", prefix: "release11:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:38705"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:20692", stream: release11-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:26622/postgres", table: copies.products}
