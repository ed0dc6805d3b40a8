# kafkasync: `make` lists the targets, and CONTRIBUTING.md says when to run which. Needs Go and gcc,
# because librdkafka is linked with cgo. The slow and long tests also need micromamba. Everything
# else is installed on first use.
SHELL         := /bin/bash
.SHELLFLAGS   := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS     += --no-print-directory
CACHE         := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/kafkasync
export CGO_ENABLED := 1

.PHONY: help build demo servers search-servers package try-packages docs darwin
.PHONY: short test affected affected-list slow stall lint fmt compile test-servers postgres-tools
.PHONY: tests-cached tests-simulated tests-uncached affected-tests
.PHONY: soak soak-busy chaos chaos-consumers clusters versions embeddings page seeds fuzz vulncheck bench

help: ## Lists the targets
	@sed -n -e 's/^### \(.*\)/\n\1/p' -e 's/^\([a-z-]*\):.*## /  make \1	/p' Makefile | expand -t 24

### Build and try

ARCHS       ?= amd64 arm64
SOURCE      ?= postgres
ZIG_VERSION := 0.17.1
ZIG         := $(CACHE)/zig-$(ZIG_VERSION)/ziglang/zig

# -w leaves out DWARF, a sixth of the binary, which only a debugger reads. The symbol table stays:
# perf needs it, and so does a stack trace inside librdkafka. RELEASE names the build for --version.
build: ## bin/kafkasync
	go build -trimpath -ldflags '-w -X main.release=$(RELEASE)' -o bin/kafkasync ./cmd/kafkasync

demo: build ## The whole system on this machine, in a minute or two
	bin/kafkasync demo

# Not go run, which leaves its child process running when it is terminated.
servers: ## Real Postgres, Kafka and Redis on this machine, until Ctrl-C; SOURCE=mysql or mariadb, OPENSEARCH=1
	go build -o bin/servers ./internal/dev/devstack/servers
	bin/servers -source $(SOURCE) $(if $(OPENSEARCH),-opensearch)

search-servers: ## The same with OpenSearch instead of Kafka and Redis
	go build -o bin/servers ./internal/dev/devstack/servers
	bin/servers -source $(SOURCE) -search

package: build ## dist/: a tarball, a .deb and an .rpm for ARCHS="amd64 arm64"
	deploy/package/build.sh $(ARCHS)

try-packages: ## Unpacks what is in dist/ and runs it, also for other architectures
	deploy/package/try.sh

# The program installs the versions that its folder pins.
docs: ## .cache/docs: the manual as a searchable site; fails on a broken link or anchor
	go run ./internal/dev/site

darwin: $(ZIG) ## Compiles for macOS, without linking, which needs Apple's SDK; needs pip
	CPATH=$(CURDIR)/testdata/darwin GOOS=darwin GOARCH=arm64 CC='$(ZIG) cc -target aarch64-macos' \
		go list -export ./cmd/kafkasync ./consumer/...

$(ZIG):
	python3 -m pip install --quiet --only-binary :all: --target $(dir $(@D)) ziglang==$(ZIG_VERSION)

### Check a change

# The tiers that make test runs beside the unit tests. See internal/dev/tier.
TIERS     ?= smoke
# The commit whose difference to the working tree make affected tests.
BASE      ?= main
# The areas that make slow and make affected run.
AREA      ?= postgres mysql kafka repair migrations stores targets control simulation delivery deploy examples planted
# The areas that they leave out. By default, make affected leaves out deploy, which needs root.
affected affected-list: SKIP ?= deploy
AREAS      = $(filter-out $(SKIP),$(AREA))
# RACE=-race adds the race detector.
RACE      ?=
# The packages that make test runs. The longest come first, or they would run alone at the end.
PACKAGES  ?= ./e2e ./source/mysql ./source/postgres ./delayer ./consumer ./sink/kafka ./internal/dev/sim/... ./raftstate ./...
# How many packages run at once, and how many tests in each. These suit two cores.
JOBS      ?= 3
PARALLEL  ?= 3
# Further flags of go test, such as -v.
TESTFLAGS ?=
# Repeats the random choices of an earlier run. See tier.Seed.
SEED      ?=
# The seed of the order of tests that are not cached. Any other value than 1 also shuffles the
# others, and so runs them again.
SHUFFLE   ?= 1

# The gate must give the same answer for the same commit, so its seeds are fixed. The slow tests
# draw fresh ones, and so do the gate's tests when a long run repeats them.
ifneq ($(SEED),)
export TEST_SEED := $(SEED)
else
stall soak versions versions-%: export TEST_SEED := fresh
endif
stall: export SHUFFLE := on
slow-%: SHUFFLE := on

# The linter, the tests and the binaries that tests build share these flags, so each package is
# compiled once. Without inlining and debug information, that takes half as long.
#
# The race detector instruments every call, and checks every conversion of an unsafe pointer. Tests
# run a fifth faster if other modules and the standard library, which stay cached, are inlined and
# spared that check.
test_goflags = $(BASE_GOFLAGS) $(1) '-gcflags=all=-d=checkptr=0 -dwarf=false' \
	'-gcflags=$(if $(1),github.com/kafkasync/kafkasync/...,all)=-l -dwarf=false'
BASE_GOFLAGS := $(shell go env GOFLAGS)
TEST_GOFLAGS := $(call test_goflags,$(RACE))

# No target that starts another make may export them, because that one would add to them.
compile bin/servers lint fmt: export GOFLAGS := $(TEST_GOFLAGS)
tests-cached tests-uncached affected-tests slow-%: export GOFLAGS := $(TEST_GOFLAGS)

# The simulation takes five times as long with the race detector. So the gate uses it only for the
# fault loop, which is among the cached packages, and make slow always uses it.
tests-simulated: export GOFLAGS := $(call test_goflags,)
slow-simulation: export GOFLAGS := $(call test_goflags,-race)

# By default a program built with -race sleeps for a second before it exits, and the tests run
# hundreds of commands.
export GORACE := atexit_sleep_ms=0

# With autogroups (see sched(7)), Linux divides CPU time among sessions, and each test server has
# its own. Without their own sessions, all test processes and compilers together would get the CPU
# share of one server. Not in a terminal, because Ctrl-C does not reach other sessions.
OWN_SESSION := $(shell [ -t 0 ] || echo "-exec 'setpriv --pdeathsig KILL setsid'")

# go vet is part of make lint. Each of -exec and -shuffle switches Go's test cache off.
GO_TEST       = go test -vet=off -p $(JOBS) -parallel $(PARALLEL) $(TESTFLAGS)
CACHED_TEST   = $(GO_TEST) $(if $(filter-out 1,$(SHUFFLE))$(filter fresh,$(TEST_SEED)),-shuffle=$(SHUFFLE))
UNCACHED_TEST = $(GO_TEST) $(OWN_SESSION) -shuffle=$(SHUFFLE) -count=1

SHARED    = bin/servers -share kafka,opensearch
GATE_ENV  = env TEST_TIERS=$(TIERS) DEVTEST_GATE=1 DEVTEST_LIMIT=10m
SLOW_TEST = $(CURDIR)/$(SHARED),registry env DEVTEST_LIMIT=30m $(UNCACHED_TEST) -timeout 45m

# $(call on_group,GROUP,COMMAND) appends the group's PACKAGES to the command, and is empty if there
# are none. See internal/dev/testplan for the groups.
on_group     = $(call on_packages,$(shell bin/testplan group $(1) $(PACKAGES))$(must_succeed),$(2))
on_packages  = $(if $(strip $(1)),$(2) $(1))
must_succeed = $(if $(filter-out 0,$(.SHELLSTATUS)),$(error bin/testplan has failed))

short: ## The unit tests only, without servers
	go test -short -shuffle=$(SHUFFLE) ./...

# One group after the other, because tests in real time need their share of the CPU.
test: compile test-servers bin/testplan ## The unit, simulated and smoke tests; CI adds RACE=-race TIERS=smoke,integration
	@echo 'go test: the unit tests, and the tiers $(TIERS)'
	@status=0; for group in cached simulated uncached; do $(MAKE) tests-$$group || status=1; done; exit $$status

tests-cached tests-simulated:
	@$(call on_group,$(@:tests-%=%),$(GATE_ENV) $(CACHED_TEST) -timeout 20m)

tests-uncached:
	@$(call on_group,uncached,$(SHARED) $(GATE_ENV) $(UNCACHED_TEST) -timeout 20m)

affected: compile test-servers postgres-tools bin/testplan ## The tests of CI and the slow tests that the change since BASE=main can affect
	@status=0; packages=$$(bin/testplan packages $(BASE)); \
	$(MAKE) test TIERS=smoke,integration PACKAGES="$$packages" || status=1; \
	$(MAKE) affected-tests AREAS='$(AREAS)' || status=1; \
	exit $$status

affected-tests:
	@bin/testplan -base $(BASE) run 'gate $(AREAS)' $(SLOW_TEST)

affected-list: bin/testplan ## Lists what make affected would run: whole packages, then single tests
	@bin/testplan packages $(BASE)
	@bin/testplan -base $(BASE) list 'gate $(AREAS)'

slow: ## The tests that are too slow for CI, area by area; AREA=postgres selects one, SKIP=deploy omits one
	@$(MAKE) --keep-going $(addprefix slow-,$(AREAS))

slow-%: compile test-servers bin/testplan
	@bin/testplan run $* $(SLOW_TEST)

# These packages can upgrade Postgres, which breaks the servers that other tests have started.
slow-migrations: postgres-tools
postgres-tools: test-servers
	@bin/servers -install postgresql-tools

stall: ## The tests of CI, while their processes are frozen for 2 s at a time; SEED=... repeats the moments and choices
	$(MAKE) compile test-servers RACE=-race
	go build -o bin/stall ./internal/dev/stall
	bin/stall $(if $(SEED),-seed $(SEED)) $(MAKE) test RACE=-race TIERS=smoke,integration

# Two go commands that run at once would each compile the packages that both need.
compile: bin/servers
	@go list -export ./... >/dev/null

test-servers: bin/servers
	@bin/servers -install

# Go knows when they are out of date.
.PHONY: bin/servers bin/testplan
bin/servers:
	@go build -o $@ ./internal/dev/devstack/servers

# Even make -n builds it, to print the packages of a command. It never needs the race detector.
bin/testplan: export GOFLAGS := $(call test_goflags,)
bin/testplan:
	+@go build -o $@ ./internal/dev/testplan

# Pinned: other versions have other rules, so make lint would depend on the machine.
LINT_VERSION := 2.16.0
LINT_DIR     := $(CACHE)/golangci-lint-$(LINT_VERSION)
LINT         := $(LINT_DIR)/bin/golangci-lint

# One cache per checkout: an issue cached by another checkout keeps that checkout's path, and so
# escapes the path exclusions.
export GOLANGCI_LINT_CACHE := $(CURDIR)/.cache/golangci-lint

# The linter has no deadline to meet, so it gets the CPU time that tests leave while they wait.
lint: $(LINT) compile ## golangci-lint, with the type checks
	nice -n 19 $(LINT) run ./...
	cd deploy/lint && nice -n 19 $(LINT) run ./...
	cd examples && nice -n 19 $(LINT) run ./...

fmt: $(LINT) ## Formats the code, and applies the linters' automatic fixes
	$(LINT) run --fix ./...

# The linter cannot read a newer Go than the one that built it.
$(LINT):
	GOFLAGS= GOBIN=$(@D) go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(LINT_VERSION)

### Long runs

MINUTES ?= 30
FAULTS  ?= 20
T       ?= 30s

# The tiers of make test and make slow that have tests of the product, for the runs that repeat them
# at a larger size or on other versions.
EVERYDAY_TIERS := smoke,integration,postgres,mysql,kafka,repair,stores,targets,control,simulation

soak: ## The soak tier, then the end-to-end tests with 100 kills, millions of rows and long outages
	TEST_TIERS=soak go test -race -count=1 -timeout 90m ./...
	TEST_TIERS=$(EVERYDAY_TIERS),soak E2E_SOAK=1 E2E_REAL_INTERVALS=1 \
		E2E_KILLS=100 E2E_RESTARTS=100 E2E_FAILOVERS=20 E2E_ROUNDS=1000 \
		E2E_ROWS=5000000 E2E_TOUCHES=100000 E2E_STORES=100000 \
		go test -count=1 -v -timeout 210m ./e2e
	TEST_TIERS=$(EVERYDAY_TIERS),soak E2E_SOAK=1 go test -count=1 -v -timeout 20m -run TestUnderLoad_ ./delayer

soak-busy: ## A store beside busy rows for an hour; lag, memory, goroutines and WAL must level off
	go run ./bench -only busy -busy all -busy-for 1h -out bench/out/soak.md

# Also checks that the chaos test fails on builds with planted bugs.
chaos: ## Three nodes under load and random faults; MINUTES=30, SEED=..., SOURCE=mysql or mariadb
	TEST_TIERS=soak E2E_CHAOS_SOURCE=$(SOURCE) E2E_CHAOS_MINUTES=$(MINUTES) \
		go test -count=1 -v -timeout $$(( $(MINUTES) + 180 ))m -run '^TestChaos_DetectsPlantedBugs$$|^TestChaos$$|^TestChaos_ThreeBrokers$$' ./e2e

chaos-consumers: ## Consumers that are killed, frozen and rebalanced; MINUTES=30, SEED=...
	TEST_TIERS=soak E2E_CONSUMERS_MINUTES=$(MINUTES) \
		go test -count=1 -v -timeout $$(( $(MINUTES) + 30 ))m -run '^TestConsumers_CopiesEqualSourceTableDespiteFaults$$' ./e2e

clusters: ## Patroni, Galera, Group Replication, lost zones and secured servers; FAULTS=20, SEED=..., RUN=...; needs root
	TEST_TIERS=clusters E2E_CLUSTER_FAULTS=$(FAULTS) \
		go test -count=1 -v -timeout 280m -run '^TestClusters_''$(RUN)' ./e2e

# Postgres 14 has no publication with row filters, column lists or whole schemas.
SKIP_ON_POSTGRES_14 := TestFindPublication_ReadsFiltersAndColumnLists|TestCoverage_CapturesNewTableInPublishedSchema|/a_column_list|/a_row_filter|/a_publication_with_a_filter|/its_schema_is_published
# Its walsender goes on naming a detached partition after its former root: see docs/reference/postgres.md.
SKIP_ON_POSTGRES_14 := $(SKIP_ON_POSTGRES_14)|TestStream_ContinuesAfterPrimaryKeyOfTablePartitionChanges/detached
# conda-forge builds Postgres 14 and 16 without ICU.
SKIP_ON_POSTGRES_16 := TestDescribe_ReportsPrimaryKeyAndTextFormatOfEachColumn
# go test stops at the first pattern that matches in part, so whole names come first.
SKIP_ON_POSTGRES_14 := $(SKIP_ON_POSTGRES_16)|$(SKIP_ON_POSTGRES_14)
# From Postgres 17 on, a physical slot with our slot's name is also taken for a standby's slot.
SKIP_ON_POSTGRES_17 := /a_physical_slot
SKIP_ON_POSTGRES_18 := $(SKIP_ON_POSTGRES_17)
# Postgres 19 needs no wal_level = logical.
SKIP_ON_POSTGRES_19 := $(SKIP_ON_POSTGRES_17)|TestCheck_SuggestedFixesResolveServerProblems/wal_level
# Elastic's test distribution lacks the token filters of the manual's settings file, and the ingest
# processors.
SKIP_ON_ELASTICSEARCH := 'TestSettings_ExampleInManualWorks|TestWrite_AcceptsDocumentThatIngestPipelineDrops'

# The parts of make versions. Each can run alone.
SOURCE_VERSIONS := $(addprefix versions-postgres-,14 15 16 17 18 19) versions-mysql-8.0 versions-mysql-8.4 versions-mariadb-11.8
RANDOM_VERSIONS := $(addprefix versions-random-,postgres-14 postgres-19 mysql-8.0 mysql-8.4 mariadb-11.8)
TARGET_VERSIONS := $(addprefix versions-elasticsearch-,7.17 8.15 9.1 9.2)

versions: ## Postgres 14 to 19, MySQL 8.0 and 8.4, MariaDB 11.8, Elasticsearch 7.17 to 9.2; versions-postgres-19 is one part
	@$(MAKE) --keep-going $(SOURCE_VERSIONS) versions-start-postgres-19 $(RANDOM_VERSIONS) $(TARGET_VERSIONS)

VERSIONS_TEST = TEST_TIERS=$(EVERYDAY_TIERS),soak go test -count=1 -timeout 20m

versions-postgres-%:
	DEVTEST_POSTGRES=$* $(VERSIONS_TEST) ./source/postgres/... -skip '$(SKIP_ON_POSTGRES_$*)'

# The first search, and three nodes, on a new server with its default settings.
versions-start-postgres-%:
	DEVTEST_POSTGRES=$* DEVTEST_DEFAULT_SETTINGS=1 TEST_TIERS=smoke,delivery go test -count=1 -p 1 -timeout 20m \
		./internal/dev/devstack/servers ./e2e -run '^Test(SearchTutorial_PrintsWhatItShows|Cluster_SurvivesLossOfAnyNode)$$'

versions-mysql-%:
	DEVTEST_MYSQL=$* TEST_TIERS=smoke go test -count=1 ./source/mysql/...

versions-mariadb-%:
	DEVTEST_MARIADB=$* TEST_TIERS=smoke go test -count=1 ./source/mysql/...

versions-elasticsearch-%:
	DEVTEST_ELASTICSEARCH=$* $(VERSIONS_TEST) ./internal/store/opensearch -skip $(SKIP_ON_ELASTICSEARCH)
	DEVTEST_ELASTICSEARCH=$* TEST_TIERS=targets go test -count=1 ./consumer/opensearch
	DEVTEST_ELASTICSEARCH=$* $(VERSIONS_TEST) ./e2e \
		-run '^Test(Store_ManagesIndexLifecycle|Store_InitialLoad|Stores_MatchQuery)/^postgres$$'

# The random tests, on servers with their default settings. Two seeds in a row include an even one,
# with which the migrations have cascades. Only for cascades, MySQL gets GTIDs.
RANDOM_TEST = DEVTEST_DEFAULT_SETTINGS=1 TEST_TIERS=integration,migrations,stores,mysql E2E_SEEDS=2 \
	go test -count=1 -timeout 45m
RANDOM_MIGRATIONS := ^TestMigrations_ConsumerEqualsItsTablesThroughEveryOutage$$
RANDOM_CASCADES   := ^TestCascades_Random(WorkloadEndsEqualWithoutGap|GraphsEndEqual)$$
RANDOM_DDL        := ^TestMigration_RandomDDLGivesRightMessages$$
RANDOM_STORE_DDL  := ^TestStores_MatchQueryUnderRandomDDL$$

versions-random-postgres-%:
	DEVTEST_POSTGRES=$* $(RANDOM_TEST) ./e2e -run '$(RANDOM_MIGRATIONS)/^postgres$$|$(RANDOM_STORE_DDL)/^postgres$$'

versions-random-mysql-%:
	DEVTEST_MYSQL=$* $(RANDOM_TEST) ./source/mysql -run '$(RANDOM_CASCADES)/^MySQL$$|$(RANDOM_DDL)/^MySQL$$'
	DEVTEST_MYSQL=$* $(RANDOM_TEST) ./e2e -run '$(RANDOM_MIGRATIONS)/^mysql$$|$(RANDOM_STORE_DDL)/^mysql$$'

versions-random-mariadb-%:
	DEVTEST_MARIADB=$* $(RANDOM_TEST) ./source/mysql -run '$(RANDOM_CASCADES)/^MariaDB$$|$(RANDOM_DDL)/^MariaDB$$'
	DEVTEST_MARIADB=$* $(RANDOM_TEST) ./e2e -run '$(RANDOM_MIGRATIONS)/^mariadb$$|$(RANDOM_STORE_DDL)/^mariadb$$'

embeddings: ## Search by meaning with a real model, llama.cpp and pgvector; also needs Python
	TEST_TIERS=model go test -count=1 -timeout 30m ./e2e

page: ## Checks the status page in Chromium, which has to be installed; screenshots in .cache/page
	TEST_TIERS=control go test -tags browser -count=1 -run 'InBrowser$$' ./internal/control/web

seeds: export GOFLAGS := $(call test_goflags,)
seeds: ## The simulation of consumers with N=2000 fresh seeds; it continues after a failure
	go test -vet=off -c -o bin/consumers.test ./internal/dev/sim/consumers
	internal/dev/sim/consumers/seeds.sh bin/consumers.test $(or $(N),2000) .cache/seeds $(RUN)

fuzz: ## Every fuzz target in turn, for T=30s each
	@grep -rno --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed -E 's|/[^/]*:[0-9]+:func | |' | \
	while read -r dir name; do \
		echo "$$dir $$name"; \
		go test "$$dir" -run '^$$' -fuzz "^$$name$$" -fuzztime $(T) </dev/null; \
	done

vulncheck: ## Known vulnerabilities in the Go code that the program and the library call
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./cmd/kafkasync ./consumer/...

bench: ## The benchmarks, with results in bench/out; SOURCE=mysql or mariadb, PEER=debezium or pgsync
	go run ./bench -source $(SOURCE) -peer '$(PEER)'
