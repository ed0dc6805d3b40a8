name: release6
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:28785", http: "127.0.0.1:27132"}
    - {id: b, raft: "127.0.0.1:22472", http: "127.0.0.1:28020"}
    - {id: c, raft: "127.0.0.1:26769", http: "127.0.0.1:20823"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:29854"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25426/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release6.products, delay: 5m}
      - {match: shop.notes, topic: release6.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25426/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release6.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25426/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release6.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:25426/postgres"}}
    tables:
      - {match: archive.letters, topic: release6.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:26878", index: release6-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:21787", prefix: "release6:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:34661"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:21787", stream: release6-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:25426/postgres", table: copies.products}
