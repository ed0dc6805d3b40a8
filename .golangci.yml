# The style rules that can be checked automatically. golangci-lint v2.12.2 (see Makefile).
# The list is explicit: a new release of the linter must not change what passes.
version: "2"

run:
  timeout: 30m # in CI the linter runs beside the tests, at the lowest priority
  tests: true

linters:
  default: none
  enable:
    # Bugs.
    - errcheck
    - govet
    - staticcheck
    - unused
    - ineffassign
    - wastedassign
    - unconvert
    - unparam
    - exhaustive
    # Errors are wrapped, compared with errors.Is, and never swallowed.
    - errorlint
    - errname
    - nilerr
    # Contexts are passed as arguments, never stored, and created only in main.
    - contextcheck
    - containedctx
    - fatcontext
    - noctx
    - bodyclose
    # Structure.
    - depguard
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - funlen
    - revive
    - sloglint
    # Language and tests.
    - usetesting
    - modernize
    - misspell
    - nolintlint

  settings:
    exhaustive:
      # A default case handles the remaining values deliberately.
      default-signifies-exhaustive: true
    funlen:
      # Statements, not lines: a limit on lines would punish blank lines and wrapped statements.
      lines: -1
      statements: 50
    revive:
      rules:
        - name: file-length-limit
          arguments: [{max: 400, skipBlankLines: true, skipComments: true}]
        - name: exported
        - name: package-comments
        - name: early-return
        - name: receiver-naming
    sloglint:
      no-global: all # loggers are injected
      static-msg: true
      key-naming-case: snake
    nolintlint:
      allow-unused: false
      require-explanation: true
      require-specific: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(fmt\.Print(|f|ln)|print|println)$
          msg: print to the writer you were given, so that a test can read it
        - pattern: ^log\.(Fatal|Panic|Print)(|f|ln)$
          msg: return an error; main decides about the exit code
        - pattern: ^panic$
          msg: return an error
        - pattern: ^time\.Sleep$
          msg: wait for a condition, or for a timer beside ctx.Done(); a test uses testing/synctest
        - pattern: \.((Describe|Delete)ConsumerGroups|(List|Alter|Delete)ConsumerGroupOffsets)$
          msg: librdkafka aborts the process if this request times out; use rdkafka.GroupAdmin
        - pattern: ^context\.(Background|TODO)$
          msg: only cmd and tests start a context; everyone else is handed one
    # imports_test.go has the complete import rules. This is the subset that an editor should flag
    # immediately: forbidden dependencies, and imports of the composition root.
    depguard:
      rules:
        core:
          list-mode: strict
          files: ["${config-path}/*.go", "${config-path}/source/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/kafkasync/kafkasync$
            - github.com/kafkasync/kafkasync/internal/lib/glob$
            - github.com/kafkasync/kafkasync/internal/lib/slicesx$
            - github.com/kafkasync/kafkasync/internal/lib/timex$
        inner:
          list-mode: strict
          files: ["${config-path}/sink/*.go", "${config-path}/internal/datapath/route/*.go", "${config-path}/internal/datapath/pipeline/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/kafkasync/kafkasync$
            - github.com/kafkasync/kafkasync/source$
            - github.com/kafkasync/kafkasync/sink$
            - github.com/kafkasync/kafkasync/internal/datapath/route$
            - github.com/kafkasync/kafkasync/internal/lib/finding$
            - github.com/kafkasync/kafkasync/internal/lib/histogram$
            - github.com/kafkasync/kafkasync/internal/lib/glob$
            - github.com/kafkasync/kafkasync/internal/lib/slicesx$
            - github.com/kafkasync/kafkasync/internal/lib/timex$
            - github.com/kafkasync/kafkasync/internal/lib/wait$
        source-adapters:
          files: ["${config-path}/source/*/**", "!$test", "!${config-path}/source/postgres/internal/pgtest/*"]
          list-mode: lax
          allow:
            - github.com/kafkasync/kafkasync/internal/lib/awsiam
            - github.com/kafkasync/kafkasync/internal/lib/finding
            - github.com/kafkasync/kafkasync/internal/lib/gtid # MySQL positions, shared with consumer
            - github.com/kafkasync/kafkasync/internal/lib/human
            - github.com/kafkasync/kafkasync/internal/lib/pace
            - github.com/kafkasync/kafkasync/internal/lib/redial
            - github.com/kafkasync/kafkasync/internal/lib/renewed
            - github.com/kafkasync/kafkasync/internal/lib/slicesx
            - github.com/kafkasync/kafkasync/internal/lib/timex
            - github.com/kafkasync/kafkasync/internal/lib/typo
            - github.com/kafkasync/kafkasync/internal/lib/visibility
            - github.com/kafkasync/kafkasync/internal/lib/wait
          deny:
            - {pkg: github.com/kafkasync/kafkasync/internal, desc: "an adapter knows its own interface only"}
            - {pkg: github.com/kafkasync/kafkasync/config, desc: "config imports the adapters"}
            - {pkg: github.com/kafkasync/kafkasync/raftstate, desc: "an adapter knows nothing of the cluster"}
            - {pkg: github.com/kafkasync/kafkasync/sink, desc: "a source knows nothing of the way out"}
        sink-adapters:
          files: ["${config-path}/sink/*/*.go", "${config-path}/delayer/*.go", "!$test"]
          deny:
            - {pkg: github.com/kafkasync/kafkasync/internal/datapath/route, desc: "an adapter knows its own interface only"}
            - {pkg: github.com/kafkasync/kafkasync/internal/datapath/pipeline, desc: "an adapter knows its own interface only"}
            - {pkg: github.com/kafkasync/kafkasync/internal/control/web, desc: "an adapter knows its own interface only"}
            - {pkg: github.com/kafkasync/kafkasync/config, desc: "config imports the adapters"}
            - {pkg: github.com/kafkasync/kafkasync/raftstate, desc: "an adapter knows nothing of the cluster"}
            - {pkg: github.com/kafkasync/kafkasync/source, desc: "a sink knows nothing of the way in"}
        library:
          files: ["${config-path}/consumer/**", "!$test"]
          deny:
            - {pkg: github.com/aws, desc: "an application that imports consumer stays free of the AWS SDK"}
            - {pkg: github.com/kafkasync/kafkasync/internal/lib/awsiam, desc: "an application that imports consumer stays free of the AWS SDK"}
            - {pkg: github.com/hashicorp, desc: "an application that imports consumer stays free of Raft"}
            - {pkg: github.com/jackc, desc: "an application that imports consumer stays free of database drivers"}
            - {pkg: github.com/go-mysql-org, desc: "an application that imports consumer stays free of database drivers"}
            - {pkg: github.com/kafkasync/kafkasync/source, desc: "consumer knows messages, not databases"}
            - {pkg: github.com/kafkasync/kafkasync/raftstate, desc: "consumer knows nothing of the cluster"}
            - {pkg: github.com/kafkasync/kafkasync/sink, desc: "consumer reads"}
            - {pkg: github.com/kafkasync/kafkasync/delayer, desc: "consumer reads for an application"}
            - {pkg: github.com/kafkasync/kafkasync/config, desc: "an application has no file of ours"}
            - {pkg: github.com/kafkasync/kafkasync/internal/datapath/pipeline, desc: "of internal, consumer knows librdkafka and positions only"}
            - {pkg: github.com/kafkasync/kafkasync/internal/datapath/route, desc: "of internal, consumer knows librdkafka and positions only"}
            - {pkg: github.com/kafkasync/kafkasync/internal/control/web, desc: "of internal, consumer knows librdkafka and positions only"}
        root-of-composition:
          files: ["$all", "!${config-path}/cmd/**", "!${config-path}/e2e/**", "!$test"]
          deny:
            - {pkg: github.com/kafkasync/kafkasync/internal/control/node, desc: "only cmd starts a node"}
            - {pkg: gopkg.in/yaml.v3, desc: "no longer maintained; use github.com/goccy/go-yaml"}
            - {pkg: math/rand$, desc: "use math/rand/v2"}
            - {pkg: github.com/pkg/errors, desc: "use errors and fmt.Errorf"}

  exclusions:
    generated: strict
    warn-unused: false # an exclusion may match no file on some branches
    rules:
      # Test tables and failure scenarios are long but linear.
      - path: _test\.go$
        linters: [funlen]
      # A test file on one subject grows with the number of its cases.
      - path: _test\.go$
        linters: [revive]
        text: file-length-limit
      # Flags such as -update and shared test tables are not visible to the program.
      - path: _test\.go$
        linters: [gochecknoglobals]
      # Tests may create contexts (t.Context is canceled before Cleanup runs) and panic in fakes.
      - path: _test\.go$
        linters: [forbidigo]
        text: (context\.(Background|TODO)|panic)
      # Tests may inspect a healthy broker with a client other than rdkafka.GroupAdmin.
      - path: _test\.go$
        linters: [forbidigo]
        text: use rdkafka\.GroupAdmin
      - path: _test\.go$
        linters: [contextcheck]
      # A test's result does not depend on closing something that it only read.
      - path: _test\.go$
        linters: [errcheck]
        source: (defer .*|^\s*)\w[\w.()]*\.Close\(\)
      # main creates the root context.
      - path: ^(cmd|bench|examples|deploy/lint|internal/dev/site|internal/dev/stall|internal/dev/devstack/servers)/
        linters: [forbidigo, contextcheck]
        text: context\.(Background|TODO)
      # Small command-line programs that print directly to stdout.
      - path: ^(bench|examples|internal/dev/devstack/servers)/
        linters: [forbidigo]
        text: fmt\.Print

formatters:
  enable:
    - gofumpt
    - goimports
  settings:
    gofumpt:
      module-path: github.com/kafkasync/kafkasync
    goimports:
      local-prefixes: [github.com/kafkasync/kafkasync]
