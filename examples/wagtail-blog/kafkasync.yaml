kafka: embedded
http: {listen: "${KAFKASYNC_LISTEN}", token: "${KAFKASYNC_TOKEN}"}
pipelines:
  - name: blog
    source:
      postgres: {url: "postgres://${PGUSER}@/${PGDATABASE}"} # with PGHOST, PGPORT and PGPASSWORD
stores:
  - name: render
    table: public.wagtailcore_page
    # The receiver uses only the id. The rest declares what a page's document depends on.
    query: |
      SELECT p.id, md5(row(p, s, b, a)::text) AS inputs,
             ARRAY(SELECT t.name FROM blog_posttag pt JOIN taggit_tag t ON t.id = pt.tag_id
                   WHERE pt.content_object_id = p.id ORDER BY t.id) AS tags
      FROM wagtailcore_page p
      LEFT JOIN blog_section s ON s.page_ptr_id = p.id
      LEFT JOIN blog_post b ON b.page_ptr_id = p.id
      LEFT JOIN blog_author a ON a.id = b.author_id
    http: {url: "http://${SITE_ADDRESS}/kafkasync/pages", token: "${STORE_TOKEN}"}
  - name: search
    table: public.blog_searchdocument
    query: SELECT id, doc FROM blog_searchdocument WHERE doc IS NOT NULL
    document: doc
    opensearch:
      url: "${SEARCH_URL}"
      index: "${PGDATABASE}_wagtailcore_page"
      settings: pages.json # saved from Wagtail's index
      separator: _
