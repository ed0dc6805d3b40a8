kafka: embedded
http: {listen: "${KAFKASYNC_LISTEN}", token: "${KAFKASYNC_TOKEN}"}
pipelines:
  - name: shops
    source:
      postgres: {url: "postgres://${PGUSER}@/${PGDATABASE}"} # with PGHOST, PGPORT and PGPASSWORD
stores:
  - name: products
    tenants: {match: "*", except: [public]}
    table: shop_product
    query: |
      SELECT p.id, p.name, c.name AS category, u.code AS currency
      FROM shop_product p
      JOIN shop_category c ON c.id = p.category_id
      JOIN public.customers_currency u ON u.id = p.currency_id
    opensearch: {url: "${SEARCH_URL}", index: "${PGDATABASE}_products"}
