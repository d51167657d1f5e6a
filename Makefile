# `make run` starts a member and `make test` tests it. `make help` lists all targets.
SHELL := /bin/bash
BIN := .venv/bin
OLDEST_PYTHON := $(shell read version < .python-version && echo $$version)
NEWEST_PYTHON := 3.15
PYTHON ?= $(BIN)/python python$(OLDEST_PYTHON) python3 python$(NEWEST_PYTHON)
JOBS ?= 2
WORKERS = $(JOBS)
.DEFAULT_GOAL := help
export MATURIN_NO_MISSING_BUILD_BACKEND_WARNING := 1
# tools/toolchain.py installs Rust here if the system has none that is new enough.
export PATH := $(CURDIR)/.build/rust/bin:$(PATH)

# The first suitable Python runs the script. A version manager that lacks the one in
# .python-version works only outside the checkout. The script skips the steps that are done, so
# targets call it every time.
PREPARE = for folder in . /; do for name in $(PYTHON); do \
  python=$$(cd $$folder && $$name "$(CURDIR)/tools/suitable_python.py" 2> /dev/null) && break 2; \
  done; done || { echo "Corum needs Python $(OLDEST_PYTHON) or newer. Install one, as with" \
  "'uv python install $(OLDEST_PYTHON)', or name one, as in: make run PYTHON=/opt/bin/python3" >&2; \
  exit 1; }; exec "$$python" tools/prepare.py

##@ Start

run: ## set up, and start a member with its data in default.etcd; PORT=2379
	@$(PREPARE) run $(if $(findstring command,$(origin PORT)),--port=$(PORT))

help: ## show this list
	@awk -F ':.*## ' '/^##@/ {print "\n" substr($$0, 5)} \
	  /^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Build

build: ## install corum into .venv
	@$(PREPARE) build

dev: ## also install the packages for tests and linters
	@$(PREPARE) dev

native: ## optimise the Rust extension and compile the busiest modules; about five minutes
	@$(PREPARE) native

GO_BUILD = nice -n 5 go build -C $(1) -trimpath -o $(CURDIR)/.build/bin/
GO_PROGRAMS := $(if $(shell command -v go),.build/.go)

go-programs: .build/.go ## build Go's etcd and the Go test programs into .build/bin

.build/.go: $(wildcard tests/go/go.mod tests/go/*/*.go benchmarks/go/go.mod benchmarks/go/*/*.go)
	@mkdir -p .build/bin
	@for tool in server:etcd etcdctl:etcdctl etcdutl:etcdutl; do \
	  $(call GO_BUILD,tests/go)$${tool#*:} go.etcd.io/etcd/$${tool%:*}/v3 || exit 1; done
	@$(call GO_BUILD,tests/go) $(if $(filter Linux,$(shell uname)),./...,./recipes)
	@$(call GO_BUILD,benchmarks/go) ./...
	@touch $@

# Neither Debian 12 nor conda-forge has these versions. Only long tests need them.
EARLIER_ETCDS := $(if $(GO_PROGRAMS),.build/bin/etcd-3.5 .build/bin/etcd-3.6)
.build/bin/etcd-%: tests/go/etcd-%/go.mod
	@$(call GO_BUILD,$(<D))etcdutl-$* go.etcd.io/etcd/etcdutl/v3
	@$(call GO_BUILD,$(<D))etcd-$* go.etcd.io/etcd/server/v3

# conda-forge has no OpenTelemetry collector. Only a long test needs it.
COLLECTOR := $(if $(GO_PROGRAMS),.build/bin/otelcol)
.build/bin/otelcol: tests/go/otelcol/go.mod tests/go/otelcol/main.go
	@$(call GO_BUILD,$(<D))otelcol .

clean: ## delete .venv and corum's build; keeps data and test tools
	rm -rf .venv .build/rust rust/target dist src/corum/_compiled src/corum/_transport.abi3.so

##@ Test

PYTEST = $(BIN)/python -m pytest -q --numprocesses=$(WORKERS) --dist=loadfile $(TEST_FLAGS)
IN_PROCESS := not process and not compat and not acceptance
QUICK := not slow and $(IN_PROCESS)
# Without this, pyo3 asks the first `python3` on the PATH, which may be too old.
clippy beside-types check-systems: export PYO3_PYTHON = $(CURDIR)/$(BIN)/python
# The profile of `make build`, so that the dependencies are compiled once. Our crate keeps its checks.
CARGO_FLAGS := --manifest-path rust/Cargo.toml -q --profile quick \
  --config profile.quick.package.corum-transport.debug-assertions=true \
  --config profile.quick.package.corum-transport.overflow-checks=true

style: dev
	$(BIN)/ruff format --check src tests tools benchmarks deploy
	$(BIN)/ruff check src tests tools benchmarks deploy
	$(BIN)/lint-imports

check: style ## format, import rules and the quick tests: for use while you work
	CORUM_INTERPRETED=1 $(PYTEST) -m "$(QUICK)"

site: dev ## build the manual as a site with search, in .build/site
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build

diagrams: ## draw docs/pictures/*.dot again (needs Graphviz)
	for source in docs/pictures/*.dot; do dot -Tsvg $$source -o $${source%.dot}.svg || exit 1; done

lint: style site clippy ## format, import rules, the site, types and clippy
	$(BIN)/pyright

clippy: dev
	cargo fmt --manifest-path rust/Cargo.toml --check
	cargo clippy $(CARGO_FLAGS) --all-targets -- -D warnings -D clippy::undocumented_unsafe_blocks

beside-types: site clippy
	cargo test $(CARGO_FLAGS)
	$(BIN)/python -m corum.sim --seeds 1-4 --members 3 --jobs $(JOBS)
	CORUM_INTERPRETED=1 $(PYTEST) -m "interpreted or main_job or ($(QUICK))"

# pyright uses one core for minutes, so the rest runs beside it.
test: style ## lint, the quick tests, a simulator run and the main job; needs no root, Go or Node
	@$(BIN)/pyright > .build/pyright.log 2>&1 & \
	  $(MAKE) --no-print-directory --old-file=dev beside-types; rest=$$?; \
	  wait $$!; types=$$?; cat .build/pyright.log; exit $$((rest || types))
	@echo "Passed: format, types, the manual's site, Rust's tests, the simulator and the tests above."
	@echo "To run the rest, with Go installed: sudo bash tools/install_test_tools.sh && make test-all"

# The quick tests run again here, because compiled modules check types at run time. The transport's
# run with as many client threads as a member starts on a large machine, and those that `make test`
# leaves out also with two. Tests of real members often wait, so two more workers keep the cores busy.
test-all: WORKERS = $(shell expr $(JOBS) + 2)
test-all: dev native $(GO_PROGRAMS) last-release ## all other tests but the long ones, on the optimised build; LEAVE_OUT=wide
	$(PYTEST) -m "not interpreted$(LEAVE_OUT:%= and not %)" --client-threads=4 --durations=15
	$(PYTEST) -m "not interpreted and not ($(QUICK))" tests/transport

check-systems: dev ## type-check the Rust and the Python for macOS and Windows
	@$(BIN)/python tools/check_systems.py

test-newest-python: dev native ## the quick tests and the main job on the newest Python
	@rm -rf .build/wheel && VIRTUAL_ENV=$(CURDIR)/.venv $(BIN)/maturin build --profile=local -q --out .build/wheel
	bash tools/test_python.sh $(NEWEST_PYTHON) .build/wheel/*.whl "main_job or ($(QUICK))"

##@ Test for longer

# The commit of the last release, from which the tests upgrade. tests/support/releases.py has it too.
LAST_RELEASE := 2388ef46

# An sdist or a shallow clone lacks the history, so its tests leave the upgrades out.
last-release: ## build the last release into .build/releases
	@if git cat-file -e $(LAST_RELEASE) 2> /dev/null; then \
	  $(MAKE) --no-print-directory -s .build/releases/$(LAST_RELEASE)/.venv/.built; fi

compat: dev native $(GO_PROGRAMS) $(EARLIER_ETCDS) $(COLLECTOR) last-release ## all tests with the long ones, such as etcd's end-to-end tests
	@$(BIN)/python -m pytest -m "not interpreted" --long
	@CORUM_INTERPRETED=1 $(BIN)/python -m pytest -m interpreted --long

aged-clusters: dev native .build/.go $(EARLIER_ETCDS) ## move clusters of Go's etcd with a past to corum and back; SEEDS=0-49
	@AGED_SEEDS=$(or $(SEEDS),0-49) $(BIN)/python -m pytest --long --require-tools -n $$((2 * $(JOBS))) tests/operations/moving/test_past.py

sim: native ## the simulator with one member, with three, on uneven machines, with a witness, and on small disks; SEEDS=1-1000
	@$(BIN)/python -m corum.sim --seeds $(or $(SEEDS),1-200) --jobs $(JOBS)
	@$(BIN)/python -m corum.sim --seeds $(or $(SEEDS),1-100) --jobs $(JOBS) --members 3
	@$(BIN)/python -m corum.sim --seeds $(or $(SEEDS),1-108) --jobs $(JOBS) --pairs
	@$(BIN)/python -m corum.sim --seeds $(or $(SEEDS),1-100) --jobs $(JOBS) --witness
	@$(BIN)/python -m corum.sim --seeds $(or $(SEEDS),1-200) --jobs $(JOBS) --space

planted-bugs: native ## check that the simulator catches classic consensus and lease bugs
	@PYTHONPATH=tests $(BIN)/python -m sim.planted_bugs

mutants: dev ## list small random faults in the core that no test notices; SEED=1 COUNT=200
	@PYTHONPATH=tests $(BIN)/python -m mutation --jobs $(JOBS) $(SEED:%=--seed=%) $(COUNT:%=--count=%) $(MUTANTS)

.build/releases/%/.venv/.built:
	@echo "building release $*" && mkdir -p .build/releases/$* && git archive $* | tar -xm -C .build/releases/$*
	@# With a copy of our build, cargo compiles only the crates that differ. It tells our own crate
	@# from the release's only by the files' times, which is why tar gets -m.
	@if [ -d rust/target/quick ]; then \
	  mkdir -p .build/releases/$*/rust/target && cp -Rp rust/target/quick .build/releases/$*/rust/target || true; fi
	@$(MAKE) --no-print-directory -C .build/releases/$* build
	@touch $@

chaos: dev native .build/.go last-release ## real clusters under faults (needs Go); MINUTES=10 SEEDS=1-5 COMPARE=all
	@PYTHONPATH=tests $(BIN)/python -m chaos $(SEEDS:%=--seeds=%) $(MINUTES:%=--minutes=%) \
	  $(if $(COMPARE),--compare$(if $(filter-out all,$(COMPARE)),=$(COMPARE))) \
	  --release=.build/releases/$(LAST_RELEASE)/.venv/bin $(CHAOS)

chaos-two-sites: dev native .build/.go ## two homes and a witness under faults (needs root); MINUTES=10 SEEDS=1-5
	@PYTHONPATH=tests $(BIN)/python -m chaos.two_sites $(SEEDS:%=--seeds=%) $(MINUTES:%=--minutes=%) $(CHAOS)

fuzz: ## fuzz the parsers of network input (needs a C++ compiler); FUZZ="60 http2"
	@$(PREPARE) build --group=fuzz
	@bash tools/fuzz.sh $(or $(FUZZ),300)

soak: dev ## the property tests with new examples; ROUNDS=10
	@for round in $$(seq $(or $(ROUNDS),10)); do EXAMPLES=soak $(BIN)/python -m pytest -q -m "not process" \
	  $$(grep -rlE '^@given|RuleBasedStateMachine' tests --include='test_*.py') || exit 1; done

##@ Measure (needs Go)

bench: dev .build/.go ## corum's archive beside Go's etcd; BENCH="--quick" WHEEL=FILE SCRIPT=latency
	@$(PREPARE) build --group=release
	@$(BIN)/python benchmarks/package.py $(WHEEL)
	@$(if $(SCRIPT)$(BENCH),,.build/package/bin/python benchmarks/run.py --minutes)
	@.build/package/bin/python benchmarks/$(or $(SCRIPT),run).py $(BENCH)
	@$(if $(SCRIPT)$(BENCH),,.build/package/bin/python benchmarks/memory.py)
	@$(if $(SCRIPT)$(BENCH),,.build/package/bin/python benchmarks/disk.py)

bench-fleets: dev native .build/.go ## the checkout beside Go's etcd, with fleets of clients
	@$(BIN)/python benchmarks/fleets.py $(BENCH)

bench-sizes: dev native .build/.go ## long jobs at 1 to 30 GB beside Go's etcd; BENCH="--sizes 1"
	@$(BIN)/python benchmarks/large_store.py $(BENCH)

bench-client: dev native ## corum's Python clients beside etcd3 and aetcd; BENCH="--quick"
	@$(BIN)/python benchmarks/clients.py $(BENCH)

bench-script: dev native .build/.go ## a script of benchmarks/README.md, on the checkout: SCRIPT=latency BENCH="--help"
	@$(BIN)/python benchmarks/$(or $(SCRIPT),replicas).py $(BENCH)

profile: dev native .build/.go ## CPU time per put by stage; PROFILE="'-load txn'"
	@CORUM_INTERPRETED=1 $(BIN)/python benchmarks/profile_put.py $(PROFILE)

##@ Release

wheel: native ## a wheel for systems like this one, in dist/
	@VIRTUAL_ENV=$(CURDIR)/.venv $(BIN)/maturin build --profile=local -q --out dist && ls dist

archive: ## the archive for this machine, in dist/; up to ten minutes
	@$(PREPARE) tools --group=release
	@$(BIN)/python tools/release.py --own-archive

dist: ## the sdist, and the wheels, Debian packages and archives of all systems, in dist/
	@$(PREPARE) build --group=release
	@$(BIN)/python tools/release.py $(TARGETS:%=--target=%)

release-check: dev native .build/.go last-release $(EARLIER_ETCDS) $(COLLECTOR) ## all that a release needs beyond .ci/run; can resume; STEPS="upgrades manual"
	@$(BIN)/python tools/release_check.py $(STEPS)

# filelock gets no pin, because puccinialin needs an older one than pipx.
newest: dev ## update the pinned dependencies; then run the tests and commit
	@$(BIN)/python tools/requirements.py test lint native node rust | \
	  xargs -d '\n' $(BIN)/python -m pip install -q -U --upgrade-strategy eager
	@$(BIN)/python -m pip freeze --exclude-editable --exclude filelock > tools/constraints.txt
	@git diff --stat tools/constraints.txt

.PHONY: run help build dev native go-programs clean style check site lint test test-all test-newest-python compat
.PHONY: aged-clusters sim planted-bugs chaos fuzz soak bench bench-fleets bench-sizes bench-client
.PHONY: clippy beside-types
.PHONY: chaos-two-sites bench-script profile mutants diagrams
.PHONY: check-systems last-release wheel archive dist release-check newest
