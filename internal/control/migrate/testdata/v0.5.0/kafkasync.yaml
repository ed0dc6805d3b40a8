name: release5
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:22892", http: "127.0.0.1:21575"}
    - {id: b, raft: "127.0.0.1:29879", http: "127.0.0.1:20328"}
    - {id: c, raft: "127.0.0.1:22194", http: "127.0.0.1:26805"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:29006"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:22548/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release5.products, delay: 5m}
      - {match: shop.notes, topic: release5.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:22548/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release5.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:22548/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release5.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:22548/postgres"}}
    tables:
      - {match: archive.letters, topic: release5.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:29046", index: release5-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:24668", prefix: "release5:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:45855"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:24668", stream: release5-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:22548/postgres", table: copies.products}
