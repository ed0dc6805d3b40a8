# The config file of the node in compose.yaml. After changing the store, run:
#
#   docker compose exec kafkasync kafkasync reload
data_dir: /var/lib/kafkasync

http:
  listen: ":7480"
  token: ${KAFKASYNC_TOKEN}

kafka: embedded

pipelines:
  - name: shop
    source:
      postgres:
        url: postgres://cdc@postgres:5432/shop
        password: ${CDC_PASSWORD}

stores:
  - name: books
    table: public.books
    query: |
      SELECT b.id, b.title, b.price, a.name AS author
      FROM books b JOIN authors a ON a.id = b.author_id
    opensearch:
      url: http://opensearch:9200
      index: books
