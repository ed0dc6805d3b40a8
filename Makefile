# kafkasync: `make` lists the targets. Needs Go and gcc (librdkafka is linked with cgo); test-all
# and the longer runs also need micromamba. Everything else is installed on first use.
SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
CACHE       := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/kafkasync
# Pinned: other versions have other rules, so `make lint` would depend on the machine.
LINT        := $(CACHE)/bin/golangci-lint-v2.12.2/golangci-lint
# One cache per checkout: an issue cached by another checkout keeps that checkout's path, and so
# escapes the path exclusions.
export GOLANGCI_LINT_CACHE := $(CURDIR)/.cache/golangci-lint
ZIG_VERSION := 0.17.1
ZIG         := $(CACHE)/zig-$(ZIG_VERSION)/ziglang/zig
T           ?= 30s
MINUTES     ?= 30
FAULTS      ?= 20
SEED        ?=
RACE        ?=
# The timeout of a single test. A test that exceeds it aborts the run, which prints the test's name.
LIMIT       := 15m
# The tiers of internal/dev/tier that make test runs beside the unit tests.
TIERS       ?= smoke
# On a fresh machine, a plain make test spends more time compiling than testing. So it leaves out the
# tests of our own tools, and compiles without inlining and debug information, which takes half as
# long. The flags are in GOFLAGS for the tests that build a binary.
ifeq ($(TIERS)$(RACE),smoke)
TOOLS       := ./bench ./deploy ./internal/dev/%
test: export GOFLAGS := $(shell go env GOFLAGS) '-gcflags=all=-l -dwarf=false'
# Few of its tests use a server, so more of them can run at once.
PARALLEL    ?= 4
JOBS        ?= 3
endif
ifndef PACKAGES
# These packages start no goroutine, so the race detector can find nothing in them, and makes their
# parsers ten times slower.
SEQUENTIAL  := $(if $(RACE),./source/mysql/rows ./source/trace ./config ./source/mysql/ddl ./source/sqltree .)
# The longest packages first, or they would run alone at the end.
PACKAGES     = $(filter-out $(TOOLS),./e2e ./source/mysql ./source/postgres ./delayer ./consumer ./sink/kafka ./deploy ./internal/dev/demo ./internal/dev/devstack \
	$(filter-out $(SEQUENTIAL),$(patsubst github.com/kafkasync/kafkasync%,.%,$(shell go list -e ./...))))
endif
OTHERS       = $(filter-out ./e2e,$(PACKAGES))
# With autogroups (see sched(7)), Linux divides CPU time among sessions, and each test server has
# its own. Without their own sessions, all test processes and compilers together would get the CPU
# share of one server. Disabled in a terminal, because Ctrl-C does not reach other sessions.
SESSION     := $(shell [ -t 0 ] || echo "-exec 'setpriv --pdeathsig KILL setsid'")
# The tests that run at once in a package, and the packages that run at once beside e2e. A test with
# its servers can use a whole core, so six keep two cores busy. Sixteen finish no sooner, but each
# runs up to ten times slower than alone, and misses its deadlines.
PARALLEL    ?= 2
JOBS        ?= 2
# go vet is part of make lint. TESTFLAGS adds flags, such as -json.
GOTEST       = go test $(SESSION) -vet=off -shuffle=on -parallel $(PARALLEL) -timeout 75m $(TESTFLAGS)
# The servers that start once for all packages.
SHARED      ?= kafka,opensearch,registry
ARCHS       ?= amd64 arm64
export CGO_ENABLED := 1
# By default a program built with -race sleeps for a second before it exits, and the tests run
# hundreds of commands.
export GORACE := atexit_sleep_ms=0
.DEFAULT_GOAL := help
.PHONY: help all build darwin vulncheck package try-packages demo page test test-deps test-e2e test-others test-all soak soak-busy chaos chaos-consumers clusters short lint fmt bench servers fuzz versions embeddings

help: ## Lists the targets
	@sed -n 's/^\([a-z-]*\):.*## /  make \1	/p' Makefile | expand -t 24

all: lint test-all build ## Everything a change has to pass, and the binary

build: ## bin/kafkasync
	go build -trimpath -o bin/kafkasync ./cmd/kafkasync

darwin: $(ZIG) ## Compiles the program and the library for macOS, without linking, which needs Apple's SDK; needs pip
	CPATH=$(CURDIR)/testdata/darwin GOOS=darwin GOARCH=arm64 CC='$(ZIG) cc -target aarch64-macos' go list -export ./cmd/kafkasync ./consumer/...

vulncheck: ## Known vulnerabilities in the Go code that the program and the library call
	go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 ./cmd/kafkasync ./consumer/...

package: build ## dist/: a tarball, a .deb and an .rpm for amd64 and arm64; ARCHS=amd64 for one of them
	deploy/package/build.sh $(ARCHS)

try-packages: ## Unpacks what is in dist/ and runs it, also the packages for other architectures
	deploy/package/try.sh

demo: build ## The whole system on this machine, in a minute or two
	bin/kafkasync demo

test: ## The unit tests and a smoke test of each real server; TIERS=integration,outage,delivery selects others, RACE=-race adds the race detector
	go build $(RACE) -ldflags='-s -w' -o bin/servers ./internal/dev/devstack/servers
	TEST_TIERS=$(TIERS) DEVTEST_LIMIT=$(LIMIT) bin/servers -share $(SHARED) $(MAKE) --no-print-directory -k -j 2 test-e2e test-others

# Two go commands that run at once would each compile the packages that both need.
test-deps:
	$(if $(and $(filter ./e2e,$(PACKAGES)),$(OTHERS)),go list $(RACE) -export ./cmd/kafkasync >/dev/null,@true)

# e2e takes longest, so the rest runs in parallel with it.
test-e2e: test-deps
	$(if $(filter ./e2e,$(PACKAGES)),$(GOTEST) $(RACE) ./e2e,@true)

test-others: test-deps
	status=0; \
	$(if $(OTHERS),$(GOTEST) $(RACE) -p $(JOBS) $(OTHERS) || status=$$?;) \
	$(if $(findstring delivery,$(TIERS)),(cd examples && $(GOTEST) -p $(JOBS) ./...) || status=$$?;) \
	$(if $(SEQUENTIAL),$(GOTEST) -p $(JOBS) $(SEQUENTIAL) || status=$$?;) \
	exit $$status

test-all: ## What a change has to pass, beside make lint: all tiers but soak, model and clusters
	@# One Kafka per package: a node polls all consumer groups, and a full run leaves hundreds.
	@# A test's timeout includes the time that its parallel subtests queue behind other tests.
	$(MAKE) test TIERS=smoke,integration,outage,delivery SHARED=opensearch,registry LIMIT=30m

soak: ## The soak tier, and the long variants of other tests: 100 kills, 5 million rows in one transaction, 100 restarts, 20 failovers, a long Kafka outage
	TEST_TIERS=soak go test -race -count=1 -timeout 90m ./...
	E2E_KILLS=100 E2E_ROWS=5000000 E2E_TOUCHES=100000 E2E_STORES=100000 E2E_RESTARTS=100 E2E_FAILOVERS=20 E2E_ROUNDS=1000 E2E_SOAK=1 E2E_REAL_INTERVALS=1 go test -count=1 -v -timeout 210m -skip '^TestClusters_' ./e2e
	E2E_SOAK=1 go test -count=1 -v -timeout 20m -run TestUnderLoad_ ./delayer

chaos: ## Three nodes under load and random faults for MINUTES=30; SEED=... reproduces a run; SOURCE=mysql, SOURCE=mariadb
	@# Also checks that the chaos test fails on builds with planted bugs.
	E2E_CHAOS_SOURCE=$(SOURCE) E2E_CHAOS_MINUTES=$(MINUTES) E2E_SEED=$(SEED) go test -count=1 -v -timeout $$(( $(MINUTES) + 180 ))m -run '^TestChaos_DetectsPlantedBugs$$|^TestChaos$$|^TestChaos_ThreeBrokers$$' ./e2e

chaos-consumers: ## An index and a cache fed by consumers that are killed, frozen and rebalanced for MINUTES=30; SEED=... reproduces a run
	E2E_CONSUMERS_MINUTES=$(MINUTES) E2E_SEED=$(SEED) go test -count=1 -v -timeout $$(( $(MINUTES) + 30 ))m -run '^TestConsumers_CopiesEqualSourceTableDespiteFaults$$' ./e2e

clusters: ## Three nodes follow Patroni, Galera and Group Replication through FAULTS=20 faults each, and lose zones and search nodes; a store runs against secured servers; SEED=... reproduces a run; RUN=... selects tests; needs root
	TEST_TIERS=clusters E2E_CLUSTER_FAULTS=$(FAULTS) E2E_SEED=$(SEED) go test -count=1 -v -timeout 280m -run '^TestClusters_''$(RUN)' ./e2e

page: ## The status page in Chromium, which has to be installed (apt-get install chromium): checks, and screenshots in .cache/page
	go test -tags browser -count=1 -run '^TestPage_WorksInBrowser$$' ./internal/control/web

versions: ## The tests of the Postgres source on each version from 14 to 18, the smoke tests of the MySQL source on MySQL 8.0 and 8.4 and MariaDB 11.8, and those of stores on Elasticsearch 7.17, 8.15 and 9.1
	@# 14 has no publication with row filters, column lists or whole schemas.
	DEVTEST_POSTGRES=14 go test -count=1 ./source/postgres -skip 'TestFindPublication_ReadsFiltersAndColumnLists|TestCoverage_CapturesNewTableInPublishedSchema|/a_column_list|/a_row_filter|/a_publication_with_a_filter|/its_schema_is_published'
	for v in 15 16; do DEVTEST_POSTGRES=$$v go test -count=1 ./source/postgres; done
	@# On 17 and later, a physical slot with our slot's name is also taken for a standby's slot.
	for v in 17 18; do DEVTEST_POSTGRES=$$v go test -count=1 ./source/postgres -skip '/a_physical_slot'; done
	DEVTEST_MYSQL=8.0 DEVTEST_MARIADB=11.8 TEST_TIERS=smoke go test -count=1 ./source/mysql
	DEVTEST_MYSQL=8.4 TEST_TIERS=smoke go test -count=1 ./source/mysql
	@# Elastic's test distribution lacks the token filters of the manual's settings file.
	for v in 7.17 8.15 9.1; do export DEVTEST_ELASTICSEARCH=$$v; go test -count=1 ./internal/store/opensearch -skip TestSettings_ExampleInManualWorks; \
		go test -count=1 -timeout 20m ./e2e -run '^Test(Store_ManagesIndexLifecycle|Store_InitialLoad|Stores_MatchQuery|Upgrade_StoresMatchQuery)/^postgres$$'; done

short: ## The unit tests only: no servers, seconds
	go test -short -shuffle=on ./...

lint: $(LINT) ## golangci-lint, with the import rules
	$(LINT) run ./...
	cd deploy/lint && $(LINT) run ./...
	cd examples && $(LINT) run ./...

fmt: $(LINT) ## Formats the code and applies the linters' automatic fixes
	$(LINT) run --fix ./...

embeddings: ## Search by meaning with a real model, llama.cpp and pgvector; also needs Python
	TEST_TIERS=model go test -count=1 -timeout 30m ./e2e

bench: ## The comparison benchmarks; results in bench/out; SOURCE=mysql, SOURCE=mariadb; PEER=debezium or PEER=pgsync measures that too
	go run ./bench -source $(or $(SOURCE),postgres) -peer '$(PEER)'

soak-busy: ## A store beside all kinds of busy rows for an hour; fails unless lag, memory, goroutines and retained WAL level off
	go run ./bench -only busy -busy all -busy-for 1h -out bench/out/soak.md

servers: ## Real Postgres, Kafka and Redis on this machine, to play with, until Ctrl-C; SOURCE=mysql, SOURCE=mariadb
	go build -o bin/servers ./internal/dev/devstack/servers
	@# Not go run, which leaves its child process running when it is terminated.
	bin/servers -source $(or $(SOURCE),postgres)

fuzz: ## Every fuzz target in turn, T=30s each
	@grep -rno --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed -E 's|/[^/]*:[0-9]+:func | |' | while read -r dir name; do \
		echo "$$dir $$name"; go test "$$dir" -run '^$$' -fuzz "^$$name$$" -fuzztime $(T) </dev/null; done

$(LINT):
	GOBIN=$(@D) go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.12.2

$(ZIG):
	python3 -m pip install --quiet --only-binary :all: --target $(dir $(@D)) ziglang==$(ZIG_VERSION)
