# What .ci/run does, with each tier on a machine of its own.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - lint
          - test RACE=-race TIERS=smoke
          - test RACE=-race TIERS=integration
          - test RACE=-race TIERS=outage
          - test RACE=-race TIERS=delivery
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}
      minutes: 60
