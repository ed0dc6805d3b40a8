# The .deb and the .rpm. pack.sh builds the directory PREFIX, and passes ARCH and VERSION.
name: kafkasync
arch: ${ARCH}
version: ${VERSION}
# Early packages have a date as their version, such as 2026.12.29, which would otherwise count as newer.
epoch: 1
section: net
priority: optional
maintainer: The kafkasync authors
homepage: https://github.com/kafkasync/kafkasync
license: MIT
description: |
  Keeps a search index or a cache equal to a SQL query.
  kafkasync reads the WAL of Postgres or the binlog of MySQL and MariaDB, so it
  needs no triggers and no change to the application. It can also publish the
  id of every changed row to Kafka, for your own consumers.

contents:
  - {src: "${PREFIX}", dst: /usr, type: tree, expand: true}
  # Only root may read it: systemd reads it before it starts the program. In a .deb, postinstall.sh copies it from
  # /usr/share/kafkasync: users edit it, so as a conffile it would make dpkg prompt whenever the packaged text changes,
  # and an upgrade without a terminal would fail. rpm keeps an edited file without prompting.
  - {src: environment, dst: /etc/kafkasync/environment, type: config|noreplace, file_info: {mode: 0600}, packager: rpm}
  # Debian's zsh looks for functions of packages here.
  - {src: ../site-functions/_kafkasync, dst: /usr/share/zsh/vendor-completions/_kafkasync, type: symlink, packager: deb}

scripts:
  postinstall: scripts/postinstall.sh
  preremove: scripts/preremove.sh
  postremove: scripts/postremove.sh

# The program is linked with glibc; a test compares the version with that of its symbols.
overrides:
  deb:
    depends: [libc6 (>= 2.34)]
    recommends: [ca-certificates]
  rpm:
    depends: ["libc.so.6(GLIBC_2.34)(64bit)"]
    recommends: [ca-certificates]
