kafka: {brokers: ["127.0.0.1:9092"]}
cluster:
  nodes:
    - {id: a, raft: "h1:7400", http: "h1:7480"}
    - {id: b, raft: "h2:7400", http: "h2:7480"}
    - {id: c, raft: "h3:7400", http: "h3:7480"}
pipelines:
  - name: scheme
    source: {mysql: {url: "postgres://cdc:hunter2-secret@db/shop"}}
    tables: [{match: a.one}]
  - name: no_url
    source: {mariadb: {password: hunter2-secret}}
    tables: [{match: a.two}]
  - name: no_user
    source: {mysql: {url: "mysql://db:3306/"}}
    tables: [{match: a.three}]
  - name: database
    source: {mysql: {url: "mysql://cdc@db2/shop/x"}}
    tables: [{match: a.four}]
  - name: characters
    source: {mysql: {url: "mysql://cdc:hunter2@secret/x@db/"}}
    tables: [{match: a.five}]
  - name: comment
    source: {mysql: {url: "mysql://cdc:hunter2#secret-with@db/"}}
    tables: [{match: a.six}]
  - name: twice
    source: {mysql: {url: "mysql://cdc:hunter2-secret@db3/", password: hunter2-secret}}
    tables: [{match: a.seven}]
  - name: port
    source:
      mariadb:
        url: mysql://cdc@db:port/
        server_id: 0
    tables: [{match: a.eight}]
  - name: no_host
    source: {mysql: {url: "mysql://cdc@/", server_id: 4294967294}}
    tables: [{match: a.nine}]
  - name: tls
    source: {mysql: {url: "mysql://cdc@db4/?tls=on", server_id: x}}
    tables: [{match: a.ten}]
  - name: ca
    source: {mysql: {url: "mysql://cdc@db5/?tls=required&ssl-ca=ca.pem"}}
    tables: [{match: a.eleven}]
  - name: cert
    source: {mysql: {url: "mysql://cdc@db6/?tls=required&ssl-cert=cdc.pem"}}
    tables: [{match: a.twelve}]
  - name: parameter
    source: {mysql: {url: "mysql://cdc@db7/?socket=/tmp/s"}}
    tables: [{match: a.thirteen}]
  - name: again
    source: {mysql: {url: "mysql://cdc@db8/?tls=required&tls=disabled"}}
    tables: [{match: a.fourteen}]
  - name: first
    source: {mysql: {url: "mysql://cdc@db10,db9/", server_id: 7400}}
    tables: [{match: a.fifteen}]
  - name: second
    source: {mysql: {url: "mysql://other@DB9:3306/", server_id: 7402, slot: x}}
    tables: [{match: a.sixteen}]
  - name: both
    source:
      postgres: {url: "postgres://cdc@db/shop"}
      mariadb: {url: "mysql://cdc@db/"}
    tables: [{match: a.seventeen}]
  - name: neither
    source: {}
    tables: [{match: a.eighteen}]
  - name: scalar
    source: {mysql: "mysql://cdc:hunter2-secret@db/"}
    tables: [{match: a.nineteen}]
