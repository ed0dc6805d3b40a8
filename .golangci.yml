# The style rules that can be checked automatically. The Makefile pins golangci-lint's version.
# The list is explicit: a new release of the linter must not change what passes.
version: "2"

run:
  timeout: 75m # it runs at the lowest priority, and so ends after the tests of a cold gate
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
    errcheck:
      # The result is the receiver.
      exclude-functions: ["(*github.com/kafkasync/kafkasync.Fault).WithFix"]
    staticcheck:
      # The linter's default list, without S1005: errcheck wants the blank identifier in _ = <-errs.
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -S1005]
    modernize:
      disable:
        - embedlit # in a literal, the name of the embedded type groups its fields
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
    # The rules between layers are in internal/dev/layers.
    depguard:
      rules:
        superseded:
          files: ["$all", "!${config-path}/cmd/**", "!${config-path}/e2e/**", "!$test"]
          deny:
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
      - path: _test\.go$|^internal/dev/sim/
        linters: [errcheck]
        source: (defer .*|^\s*)\w[\w.()]*\.Close\(\)
      # The simulation is test code that several packages share. Most of its methods implement the
      # interfaces of the servers that it replaces.
      - path: ^internal/dev/sim/
        linters: [gochecknoglobals, contextcheck]
      - path: ^internal/dev/sim/
        linters: [revive]
        text: exported method .* should have comment
      # main creates the root context.
      - path: ^(cmd|bench|examples|deploy/lint|internal/dev/fixtures|internal/dev/site|internal/dev/stall|internal/dev/testplan|internal/dev/devstack/servers)/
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
