kafka: {brokers: ["127.0.0.1:9092"]}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@db/shop"}}
    tables:
      - {match: public.users, track: [email, password_digest, apiKey]}
      - {match: public.prices, track: [amount], tombstones: true, delay: 0}
      - {match: public.orders, track: [state, state]}
      - {match: public.carts, track: []}
      - {match: public.logs, track: [level], skip: true}
      - {match: public.lines, track: [order_id], publish: false, touches: [{public.orders: {id: order_id}}]}
