name: release10
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:20287", http: "127.0.0.1:21679"}
    - {id: b, raft: "127.0.0.1:24652", http: "127.0.0.1:21069"}
    - {id: c, raft: "127.0.0.1:27737", http: "127.0.0.1:23978"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:29006"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20174/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release10.products, delay: 5m}
      - {match: shop.notes, topic: release10.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20174/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release10.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20174/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release10.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20174/postgres"}}
    tables:
      - {match: archive.letters, topic: release10.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:29046", index: release10-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:24668", prefix: "release10:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:45855"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:24668", stream: release10-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:20174/postgres", table: copies.products}
