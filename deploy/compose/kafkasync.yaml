# The config file of all three nodes in compose.yaml. docs/reference/configuration.md lists all keys.
data_dir: /var/lib/kafkasync

cluster:
  nodes: # they recognize each other by http.token
    - {id: a, raft: "kafkasync-a:7400", http: "kafkasync-a:7480", raft_listen: ":7400", http_listen: ":7480"}
    - {id: b, raft: "kafkasync-b:7400", http: "kafkasync-b:7480", raft_listen: ":7400", http_listen: ":7480"}
    - {id: c, raft: "kafkasync-c:7400", http: "kafkasync-c:7480", raft_listen: ":7400", http_listen: ":7480"}

http:
  token: ${KAFKASYNC_TOKEN}

kafka:
  brokers: ["kafka:9092"]

pipelines:
  - name: shop
    source:
      postgres:
        url: postgres://cdc@postgres:5432/shop
        password: ${CDC_PASSWORD}
    tables:
      - match: public.products
