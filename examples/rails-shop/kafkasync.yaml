kafka: embedded
http: {listen: "${KAFKASYNC_LISTEN}", token: "${KAFKASYNC_TOKEN}"}
pipelines:
  - name: shop
    source:
      postgres: {url: "postgres://${PGUSER}@/${PGDATABASE}"} # with PGHOST, PGPORT and PGPASSWORD
stores:
  - name: products
    table: public.products
    query: |
      SELECT p.id, p.name, c.name AS category,
             ARRAY(SELECT v.name FROM variants v WHERE v.product_id = p.id ORDER BY v.id) AS variants
      FROM products p JOIN categories c ON c.id = p.category_id
    opensearch: {url: "${SEARCH_URL}", index: "${PGDATABASE}_products"}
  - name: search_entries
    table: public.products
    query: |
      SELECT p.id, to_tsvector('english', concat_ws(' ', p.name, c.name,
               (SELECT string_agg(v.name, ' ' ORDER BY v.id) FROM variants v WHERE v.product_id = p.id))) AS words
      FROM products p JOIN categories c ON c.id = p.category_id
    postgres: {url: "postgres://${PGUSER}@/${PGDATABASE}", table: public.search_entries}
