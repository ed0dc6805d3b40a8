# Runs make on a Debian, from which the tests install their servers. ci.yml and nightly.yml call this workflow.
name: make

on:
  workflow_call:
    inputs:
      arguments:
        description: The targets and variables for make
        type: string
        required: true
      minutes:
        description: The timeout of the job
        type: number
        required: true

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: golang:1.27-bookworm
      # An init process reaps the children of killed servers, and Postgres needs more than Docker's 64 MB of shared memory.
      # The cluster and deployment tests create namespaces.
      options: --init --shm-size=1g ${{ contains(fromJSON('["clusters", "slow AREA=deploy"]'), inputs.arguments) && '--privileged' || '' }}
    steps:
      - uses: actions/checkout@v7
        with: {persist-credentials: false, fetch-depth: 0} # the upgrade test builds an earlier release from the history
      - uses: mamba-org/setup-micromamba@v3 # also for some versions of Postgres and MySQL
        with: {init-shell: none}
      - name: Install Python and Node.js # the image's are too old
        run: |
          micromamba create --quiet --yes --prefix /opt/languages --channel conda-forge python=3.15 nodejs=26
          echo /opt/languages/bin >> "$GITHUB_PATH"
      - uses: actions/cache@v6
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
          # A key may hold no comma, so it cannot hold the arguments.
          key: go ${{ github.workflow }} ${{ contains(inputs.arguments, '-race') }} ${{ hashFiles('**/go.sum') }}
          restore-keys: go ${{ github.workflow }} ${{ contains(inputs.arguments, '-race') }}
      - name: Run make
        shell: bash
        env:
          ARGUMENTS: ${{ inputs.arguments }}
        run: |
          git config --global --add safe.directory "$PWD" # the checkout belongs to another user, and Go asks git for the commit
          apt-get update # the image has no package lists
          read -ra arguments <<<"$ARGUMENTS"
          make "${arguments[@]}"
