name: release2
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:20949", http: "127.0.0.1:24442"}
    - {id: b, raft: "127.0.0.1:26941", http: "127.0.0.1:22832"}
    - {id: c, raft: "127.0.0.1:26197", http: "127.0.0.1:21540"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:25620"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27437/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release2.products, delay: 5m}
      - {match: shop.notes, topic: release2.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27437/postgres"}}
    backfill_rate: 10
    tables:
      - {match: billing.*, topic: "release2.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27437/postgres"}}
    backfill: off
    tables:
      - {match: ledger.entries, topic: release2.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:27437/postgres"}}
    tables:
      - {match: archive.letters, topic: release2.letters, delay: 0}
