name: release12
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:26217", http: "127.0.0.1:24508"}
    - {id: b, raft: "127.0.0.1:23045", http: "127.0.0.1:24148"}
    - {id: c, raft: "127.0.0.1:25033", http: "127.0.0.1:20741"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:20928"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release12.products, delay: 5m}
      - {match: shop.notes, topic: release12.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release12.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release12.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres"}}
    tables:
      - {match: archive.letters, topic: release12.letters, delay: 0}
  - name: library
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres"}}
    backfill_rate: 10
    tables:
      - {match: library.*, topic: "release12.{table}", delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:23933", index: release12-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:29621", prefix: "release12:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:36139"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:29621", stream: release12-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:25830/postgres", table: copies.products}
