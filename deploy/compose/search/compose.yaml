# One node that keeps an OpenSearch index in sync with a join in Postgres, with the data of docs/get-started/search.md.
# It is only for a trial: the passwords are public, and OpenSearch has none. In this directory:
#
#   docker compose up -d --build --wait
#   docker compose exec kafkasync kafkasync store wait books
#   curl '127.0.0.1:9200/books/_search?q=title:eyre'
#
# The status page is at http://127.0.0.1:7480/.
name: kafkasync-search

services:
  kafkasync:
    build: ../../..
    image: kafkasync:local
    # The store gets some seconds to apply its last messages.
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      postgres: {condition: service_healthy}
      opensearch: {condition: service_healthy}
    environment:
      CDC_PASSWORD: only-for-a-trial
      KAFKASYNC_TOKEN: only-for-a-trial
    ports: ["127.0.0.1:7480:7480"]
    volumes:
      # The directory, because the mount of a single file would miss an editor's new copy of it.
      - .:/etc/kafkasync:ro
      - kafkasync:/var/lib/kafkasync

  postgres:
    image: postgres:18
    command: [postgres, -c, wal_level=logical, -c, max_slot_wal_keep_size=10GB]
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: only-for-a-trial
      CDC_PASSWORD: only-for-a-trial
    volumes:
      - postgres:/var/lib/postgresql
      # The image runs these in the order of their names: the roles first.
      - ../postgres.sql:/docker-entrypoint-initdb.d/1-roles.sql:ro
      - ./books.sql:/docker-entrypoint-initdb.d/2-books.sql:ro
    # Over TCP: while the image runs those files, its server listens on the socket only.
    healthcheck:
      test: [CMD, pg_isready, -q, -h, 127.0.0.1, -U, postgres, -d, shop]
      interval: 2s
      timeout: 3s
      retries: 30

  opensearch:
    image: opensearchproject/opensearch:3.5.0
    environment:
      discovery.type: single-node
      DISABLE_INSTALL_DEMO_CONFIG: "true"
      DISABLE_SECURITY_PLUGIN: "true"
      OPENSEARCH_JAVA_OPTS: -Xms512m -Xmx512m
    ports: ["127.0.0.1:9200:9200"]
    volumes: ["opensearch:/usr/share/opensearch/data"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:9200/_cluster/health?wait_for_status=yellow&timeout=1s"]
      interval: 5s
      timeout: 5s
      retries: 36

volumes:
  kafkasync:
  postgres:
  opensearch:
