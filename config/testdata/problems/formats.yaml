kafka: {brokers: [127.0.0.1:9092]}
registry:
  url: https://cdc:hunter2@registry:8081
  username: cdc
  token: hunter3
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables:
      - {match: public.a, format: thrift}
      - {match: public.b, subject: record}
      - {match: public.c, format: avro, key: [sku]}
      - {match: public.d, format: avro, key_format: "d#{id}"}
      - {match: public.e, format: protobuf, schema_id: none, key_format: "e#{id}"}
      - {match: public.f, format: avro, schema_id: none, key_format: "{id}#f"}
      - {match: public.g, format: avro, schema_id: none, key_format: "g#{id}", subject: record}
      - {match: public.h, key_format: "{table}#id"}
      - {match: public.i, key_format: "i#{shop}{id}"}
      - {match: public.j, key_format: "j#{id", key: [id]}
