version: 2
updates:
  - package-ecosystem: gomod
    # One pull request for all modules: examples replaces the root module, so their versions must move together.
    directories: [/, /examples, /deploy/lint, /deploy/package]
    schedule: {interval: weekly}
    groups:
      go: {patterns: ["*"]}
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
  - package-ecosystem: docker
    directory: /
    schedule: {interval: monthly}
