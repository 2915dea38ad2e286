# Each target installs its own dependencies; see CONTRIBUTING.md.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# Use the same settings for all targets, so that dependencies are compiled only once.
export CGO_ENABLED := 0
# The linters already run vet. go test would run it again over all dependencies.
# Every binary is linked without DWARF, so the compiler need not generate it.
export GOFLAGS := -vet=off -gcflags=all=-dwarf=false $(GOFLAGS)

.PHONY: help demo demo-bakery build check lint python-check shellcheck deploy-check docs-check docs pictures guards mutants soak audit smoke test-short test test-race test-integration test-long interop fuzz model coldfront bench setup dev-up dev-down clean

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

demo: build ## Build compactor and run the demo on a local table (needs only Go)
	bin/compactor demo

demo-bakery: build ## Maintain a table on S3 next to two writers, with and without the claim (needs no root)
	@scripts/demo-bakery.sh bin/compactor bin/bakery.svg

.PHONY: install image
PREFIX ?= $(if $(filter 0,$(shell id -u)),/usr/local,$(HOME)/.local)
# Some shells do not expand the tilde in PREFIX=~/opt.
prefix = $(patsubst ~/%,$(HOME)/%,$(PREFIX))

# sudo often removes Go from PATH. In that case, install the binary from an earlier "make build".
install: $(if $(shell command -v go),build) ## Install compactor and its completions in PREFIX (~/.local; /usr/local for root)
	@[ -x bin/compactor ] || { echo 'Go is not in PATH; run "make build" as a user who has Go' >&2; exit 1; }
	scripts/package.sh install bin/compactor "$(DESTDIR)$(prefix)"
	@[[ -n "$(DESTDIR)" || :$$PATH: == *":$(prefix)/bin:"* ]] || echo "Add $(prefix)/bin to PATH to run compactor."

IMAGE ?= compactor:$(shell echo "$$(<internal/version/VERSION)")
CONTAINER_ENGINE ?= $(notdir $(shell command -v docker || command -v podman))

image: ## Build the container image IMAGE with Docker or Podman
	$(if $(CONTAINER_ENGINE),,$(error no container engine found; install Docker or Podman, or set CONTAINER_ENGINE))
	DOCKER_BUILDKIT=1 $(CONTAINER_ENGINE) build -f configs/docker/Dockerfile -t "$(IMAGE)" $(IMAGE_FLAGS) .

# GOGC=400 trades memory for about 20% less CPU time on a cold build or lint.
build: ## Build the static binary bin/compactor
	GOGC=400 go build -buildvcs=auto -ldflags '-s -w' -o bin/compactor ./cmd/compactor

check: lint python-check shellcheck deploy-check docs-check ## Run the linters and check scripts, configs and docs

lint:
	@scripts/setup.sh check
	. scripts/lib.sh && GOGC=400 "$$golangci_lint" run --build-tags interop,spark,engines,coldfront,model,mutants --allow-parallel-runners ./...
	. scripts/lib.sh && cd internal/testing/deploy && "$$golangci_lint" run --allow-parallel-runners ./...

python-check:
	@scripts/setup.sh check
	scripts/python-check.sh

shellcheck:
	@scripts/setup.sh check
	. scripts/lib.sh && "$$shellcheck" -x .ci/run scripts/*.sh
	. scripts/lib.sh && "$$shellcheck" -s bash cmd/compactor/completion/compactor.bash

deploy-check: ## Validate configs/ and the GitHub workflows
	@scripts/setup.sh check
	cd internal/testing/deploy && go test ./...

docs-check: ## Check that the docs are complete and up to date
	go test -tags interop ./cmd/compactor -run '^TestDocs|^TestDoc(Blocks|Links|Index)|^TestRunbook'
	go test -tags interop ./internal/config -run '^TestReferenceIsCurrent$$'

pictures: build ## Regenerate the images in docs/images
	@scripts/setup.sh test
	@scripts/setup.sh integration
	go test -tags pictures,interop ./cmd/compactor -run '^TestPictures$$' -count 1
	scripts/demo-bakery.sh bin/compactor docs/images/bakery.svg

docs: ## Regenerate the reference documentation
	go test -tags interop ./cmd/compactor -run '^TestDocs' -update
	go test -tags interop ./internal/config -run '^TestReferenceIsCurrent$$' -update

test-short: ## Run the tests that need only Go
	go test -short ./...

# Linking a test binary takes longer than the tests of most packages, so "make test" covers only the command, the public
# API and the code that writes, commits or deletes. The slowest packages come first, to keep all CPUs busy until the end.
PACKAGES := ./cmd/compactor ./internal/engine ./pkg/... ./internal/commit ./internal/gc ./internal/step/expire ./internal/step/orphans ./internal/trash
all_packages := ./internal/testing/interop ./cmd/compactor ./internal/engine ./internal/commit ./pkg/claim/... ./internal/testing/smoke ./internal/store ./...

test: ## Test every step and the bakery on real servers, or PACKAGES=... (needs no root)
	@scripts/setup.sh test
	NEXT_TIER=test-integration scripts/test.sh $(PACKAGES)

test-race: ## Run the short tests of the most concurrent packages with the race detector
	@scripts/setup.sh integration
	CGO_ENABLED=1 GOGC=300 go test -race -short -timeout 30m ./internal/commit ./internal/runner ./pkg/claim/...

test-integration: ## Test all packages, with the slow tests and those that need more software
	@scripts/setup.sh integration
	@scripts/setup.sh model
	NEXT_TIER=test-long scripts/test.sh -tags interop $(all_packages)

# The race detector slows tests down by up to 5x and recompiles all dependencies.
test-long: ## Run all tests, including long, Spark and race detector tests
	@scripts/setup.sh integration
	@scripts/setup.sh spark
	@scripts/setup.sh model
	without_race='^compactor/(cmd|internal/(catalog/ownership|commit|engine|gc|step|store|trash|testing/(guards|interop))|pkg/maintenance)(/|$$)'; \
	packages=$$(go list -tags long,interop ./...); \
	scripts/test.sh -tags long,interop,spark -timeout 3h $$(grep -E "$$without_race" <<<"$$packages") -- \
		-race -tags long,interop $$(grep -vE "$$without_race" <<<"$$packages") -- \
		-race -tags interop ./internal/commit ./internal/step/... ./internal/gc ./internal/catalog/ownership ./internal/trash ./internal/gc/streams ./pkg/maintenance -- \
		-race -short ./internal/engine

smoke: ## Test the binary end to end (see scripts/smoke.sh)
	scripts/smoke.sh

guards: ## Disable each safety check in turn and expect a test to fail
	@scripts/setup.sh integration
	GOTESTSUM_FORMAT=standard-verbose scripts/test.sh -tags long,interop -timeout 60m -v ./internal/testing/guards

mutants: ## Mutate the conditions that protect data and list the survivors (MUTANTS_SAMPLE=100, MUTANTS_SEED=...)
	@scripts/setup.sh test
	GOTESTSUM_FORMAT=standard-verbose scripts/test.sh -tags mutants -count 1 -timeout 0 -run '^TestMutants$$' -v ./internal/testing/guards

soak: ## Run random writers, compactors and faults for SOAK_FOR=10m
	@scripts/setup.sh integration
	SOAK_FOR=$${SOAK_FOR:-10m} GOTESTSUM_FORMAT=standard-verbose scripts/test.sh -tags interop -run '^TestSoak' -timeout 24h -v ./internal/testing/interop

# The result depends on the standard library, so the audit uses the compiler of a release.
audit: ## Check for known vulnerabilities and disallowed licenses
	. scripts/lib.sh && GOTOOLCHAIN=$$go_toolchain go run "golang.org/x/vuln/cmd/govulncheck@$$govulncheck_version" ./cmd/compactor
	. scripts/lib.sh && go run "github.com/google/go-licenses/v2@$$licenses_version" check ./cmd/compactor \
		--ignore compactor --log_file=/dev/null --logtostderr=false --stderrthreshold=ERROR --allowed_licenses=Apache-2.0,BSD-2-Clause,BSD-3-Clause,GNU-All-permissive-Copying-License,ISC,MIT,MPL-2.0,Unlicense

interop: ## Test interoperability with real query and streaming engines
	@scripts/setup.sh integration
	@scripts/setup.sh spark
	@scripts/setup.sh spark-latest
	@scripts/setup.sh engines
	@scripts/setup.sh servers
	@scripts/setup.sh streams
	scripts/test.sh -tags interop,spark,engines -timeout 2h -v ./internal/testing/interop
	scripts/test.sh -tags interop,spark -run '^TestCorpus' -v ./internal/engine
	INTEROP_SPARK=latest scripts/test.sh -tags interop,spark -run '^TestSpark_|^TestCorpus_Spark' -v ./internal/testing/interop ./internal/engine

FUZZ_TIME ?= 10m

# Minimizing every new input would take nearly all of the time.
fuzz: ## Run each fuzz target for FUZZ_TIME
	git grep '^func Fuzz' -- '*_test.go' | sed -E 's|/[^/]*:func | |; s|\(.*||' | while read -r package target; do \
		go test "./$$package" -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZ_TIME) -fuzzminimizetime 0s -timeout 0 || exit; \
	done

coldfront: ## Test claims on existing ColdFront nodes (COLDFRONT_DSNS='URL URL')
	go test -tags interop,coldfront -count 1 -run '^TestSignals_ColdFrontNodes$$' -v ./pkg/claim

model: ## Model-check the claim protocol with Spin
	@scripts/setup.sh model
	go test -tags model -count 1 -timeout 60m -v -run '^TestModel$$' ./formal

bench: ## Run the benchmark NAME=..., or list the benchmarks
	@scripts/bench.sh "$(NAME)"

setup: ## Install servers and tools without running anything
	scripts/setup.sh

dev-up: ## Start local development servers and print their settings
	scripts/dev-up.sh

dev-down: ## Stop the development servers
	scripts/dev-down.sh

clean: ## Remove build output
	rm -rf bin
