kafka: embedded
http: {listen: "${KAFKASYNC_LISTEN}", token: "${KAFKASYNC_TOKEN}"}
pipelines:
  - name: shop
    source:
      postgres: {url: "postgres://${PGUSER}@/${PGDATABASE}"} # with PGHOST, PGPORT and PGPASSWORD
stores:
  - name: products
    table: public.shop_product
    query: |
      SELECT p.id, p.name, c.name AS category,
             ARRAY(SELECT v.name FROM shop_variant v WHERE v.product_id = p.id ORDER BY v.id) AS variants
      FROM shop_product p JOIN shop_category c ON c.id = p.category_id
    opensearch: {url: "${SEARCH_URL}", index: "${PGDATABASE}_products"}
