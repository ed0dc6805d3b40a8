# What takes too long for each change. Together with ci.yml, this runs every tier and every planted bug.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - slow RACE=-race SKIP=deploy
          - slow AREA=deploy
          - stall
          - soak
          - chaos SOURCE=postgres
          - chaos SOURCE=mysql
          - chaos SOURCE=mariadb
          - soak-busy
          - chaos-consumers
          - clusters
          - versions
          - embeddings
          - seeds
          - fuzz
          - vulncheck
          - docs
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}
      minutes: 300
