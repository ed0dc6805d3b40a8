# The gate of .ci/run, and the README's plain make test.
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
          - --keep-going --jobs 3 test lint RACE=-race TIERS=smoke,integration
          - test
    uses: ./.github/workflows/make.yml
    with:
      arguments: ${{ matrix.arguments }}
      minutes: 40

  # The test servers are Debian's, so this job runs only tests that need none.
  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true}
      - run: make build && bin/kafkasync version
      - run: go test -short ./config ./consumer/consumertest ./internal/kafka/embedded ./internal/kafka/group ./internal/control/node ./internal/dev/sim/...
