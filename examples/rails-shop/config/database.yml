# The driver reads PGHOST, PGPORT, PGUSER and PGPASSWORD.
development:
  adapter: postgresql
  database: <%= ENV.fetch("PGDATABASE", "shop") %>_development

test:
  adapter: postgresql
  database: <%= ENV.fetch("PGDATABASE", "shop") %>_test
