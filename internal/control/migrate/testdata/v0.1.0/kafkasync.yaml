name: release1
cluster:
  election_timeout: 3s
  nodes:
    - {id: a, raft: "127.0.0.1:27127", http: "127.0.0.1:27824"}
    - {id: b, raft: "127.0.0.1:25225", http: "127.0.0.1:25127"}
    - {id: c, raft: "127.0.0.1:20378", http: "127.0.0.1:28712"}
http:
  token: a-token-for-fixtures-that-protects-nothing
kafka:
  brokers: ["127.0.0.1:25131"]
  topics: {partitions: 2}

pipelines:
  - name: shop
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20338/postgres"}}
    bigint: string
    tables:
      - {match: shop.products, topic: release1.products, delay: 5m}
      - {match: shop.notes, topic: release1.notes, delay: 0}
  - name: billing
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20338/postgres"}}
    tables:
      - {match: billing.*, topic: "release1.{table}", delay: 0}
  - name: ledger
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20338/postgres"}}
    tables:
      - {match: ledger.entries, topic: release1.entries, delay: 0}
  - name: archive
    source: {postgres: {url: "postgres://postgres@127.0.0.1:20338/postgres"}}
    tables:
      - {match: archive.letters, topic: release1.letters, delay: 0}
