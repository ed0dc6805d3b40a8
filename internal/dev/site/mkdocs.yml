# The settings of Zensical. The program in this folder appends the navigation.
site_name: kafkasync
docs_dir: pages
site_dir: site

validation:
  invalid_links: true
  invalid_link_anchors: true

theme:
  font: false # the default fonts come from Google's servers
  features: [content.code.copy, navigation.footer, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

# Without this copy, each reader would load whatever version a CDN has.
extra_javascript: [mermaid.js]

# Only what GitHub renders too.
markdown_extensions:
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # GitHub's anchors
  - mdx_truly_sane_lists # nests a list that is indented by two spaces
  - pymdownx.highlight
  - pymdownx.magiclink
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}
