name: release8
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:20070", http: "127.0.0.1:20473"}
    - {id: b, raft: "127.0.0.1:21255", http: "127.0.0.1:21282"}
    - {id: c, raft: "127.0.0.1:25230", http: "127.0.0.1:29649"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:29006"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27209/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release8.products, delay: 5m}
      - {match: shop.notes, topic: release8.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27209/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release8.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27209/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release8.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27209/postgres"}}
    tables:
      - {match: archive.letters, topic: release8.letters, delay: 0}

stores:
  - name: search
    pipeline: shop
    table: shop.products
    query: SELECT id, name, price FROM shop.products
    opensearch: {url: "http://127.0.0.1:29046", index: release8-products, settings: settings.json}
  - name: cache
    pipeline: shop
    table: shop.products
    redis: {url: "redis://127.0.0.1:24668", prefix: "release8:products:"}
  - name: app
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    http: {url: "http://127.0.0.1:45855"}
  - name: queue
    pipeline: shop
    table: shop.products
    redstream: {url: "redis://127.0.0.1:24668", stream: release8-products, consumers: [indexer]}
  - name: copy
    pipeline: shop
    table: shop.products
    query: SELECT id, name FROM shop.products
    postgres: {url: "postgres://postgres@127.0.0.1:27209/postgres", table: copies.products}
