# Entry points for users and developers. Each target installs what it needs; only make and a network are required.

.DEFAULT_GOAL := help
.PHONY: help lab test ci test-all test-results bench chaos chores parity closing sim sim-mutants big-cluster powercut vm soak check reference bytecode-order docs build install dist release clean install-deps

PREFIX ?= /usr/local
BUN := node_modules/.bin/bun
INSTALL := sh scripts/install.sh
# The Bun that runs the scripts would obey these variables, which a user sets for other programs.
unexport BUN_OPTIONS BUN_INSPECT BUN_INSPECT_CONNECT_TO BUN_INSPECT_PRELOAD

define need-root
	@if [ "$$(id -u)" != 0 ]; then \
	  echo "make $@: not permitted: root is required for $(1)" >&2; \
	  echo "hint: sudo make $@; make lab, make build, make check and make test work without root (kernel tests are skipped)" >&2; \
	  exit 1; \
	fi
endef

help:
	@echo "make lab            start and verify a lab: two hosts, two networks with the same subnet"
	@echo "make test           run the checks and the quick tests; kernel tests need root; SUITE=NAME runs another suite"
	@echo "make ci             run what each change must pass: make test, then the suite ci"
	@echo "make test-all       run every suite and proof, for hours; continues after an interruption (root); SHARD=2/6, ARGS='services sim'"
	@echo "make test-results   list each step of test-all with the commit and date of its last pass"
	@echo "make bench          run the benchmarks of docs/benchmarks.md (root)"
	@echo "make chaos          apply faults to a real cluster and check its guarantees (root); ARGS='--servers 5 --seconds 300'"
	@echo "make chores         walk through an operator's life at random and check every step (root); ARGS='--seeds 30'"
	@echo "make parity         run the same random Docker commands on bridge networks and on ovl's, and compare (root); ARGS='--seeds 30'"
	@echo "make closing        record, suggest and close random applications, and repeat their traffic (root); ARGS='--seeds 200'"
	@echo "make sim            simulate thousands of clusters with faults; ARGS='--seed N' repeats one"
	@echo "make sim-mutants    simulate with known bugs, all of which must be caught"
	@echo "make big-cluster    simulate 1,000 and 10,000 nodes and print what they cost; ARGS='--nodes 3000'"
	@echo "make powercut       check the disks of running servers after simulated power cuts (root)"
	@echo "make vm             install, reboot, upgrade and restore on virtual Debian machines (root); ARGS='reboot upgrade'"
	@echo "make soak           use a cluster for an hour and check that nothing grows (root); ARGS='--minutes 480'"
	@echo "make check          format, lint, types, layering, suites, documentation"
	@echo "make reference      write docs/reference from the tables of commands, codes and events"
	@echo "make bytecode-order record the profile by which the build orders the byte code (root)"
	@echo "make docs           build the manual as a site with search, in dist/docs (micromamba)"
	@echo "make build          build dist/ovl, a single executable"
	@echo "make install        install dist/ovl to PREFIX/bin (default /usr/local), below DESTDIR (root)"
	@echo "make dist           build packages in dist: deb, rpm, npm, tarball; ARGS='--only x64'"
	@echo "make release        write dist/release: signed packages, repositories and install.sh; RELEASE_URL=ADDRESS RELEASE_KEY=FINGERPRINT"
	@echo "make clean          remove build products, labs and processes"
	@echo "make install-deps   only install missing packages"

install-deps:
	@$(INSTALL) test

build:
	@$(INSTALL) build
	@$(BUN) scripts/build.ts

# Only the program; `ovl install` creates the systemd service.
install: build
	$(if $(DESTDIR),,$(call need-root,$(PREFIX)/bin))
	@install -D -m 0755 dist/ovl "$(DESTDIR)$(PREFIX)/bin/ovl"
	@echo "installed $(DESTDIR)$(PREFIX)/bin/ovl"
	$(if $(DESTDIR),,@echo "next: ovl install serve, or ovl install join SERVER --token-file FILE: as a service of systemd")

dist: build
	@$(INSTALL) dist
	@$(BUN) scripts/dist.ts $(ARGS)

# The script builds the packages itself, after it has checked the address and the key.
release:
	@env -u RELEASE_SECRET_KEY $(INSTALL) release
	@$(BUN) scripts/release.ts $(ARGS)

lab:
	@$(INSTALL) lab
	@$(BUN) scripts/build.ts
	@dist/ovl lab up -q
	@dist/ovl lab verify --name red-green

test:
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts $(if $(SUITE),--suite '$(SUITE)') $(ARGS)

ci:
	@bash .ci/run

test-all:
	$(call need-root,network namespaces and virtual machines)
	@$(INSTALL) build
	@$(BUN) scripts/test-all.ts $(if $(SHARD),--shard '$(SHARD)') $(ARGS)

test-results:
	@$(INSTALL) build
	@$(BUN) scripts/test-all.ts --list $(if $(SHARD),--shard '$(SHARD)') $(ARGS)

bench:
	$(call need-root,network namespaces and links)
	@$(INSTALL) test
	@sh scripts/install-consul.sh --if-possible
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts
	@PATH="$(CURDIR)/.cache/current/usr/sbin:$(CURDIR)/.cache/current/usr/bin:$$PATH" $(BUN) scripts/bench.ts $(ARGS)

chaos:
	$(call need-root,network namespaces and packets that are lost in them)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/chaos.ts $(ARGS)

chores:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts --profiles
	@$(BUN) scripts/chores.ts $(ARGS)

parity:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts
	@$(BUN) scripts/parity.ts $(ARGS)

closing:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts
	@$(BUN) scripts/closing.ts $(ARGS)

sim:
	@$(INSTALL) build
	@$(BUN) scripts/sim.ts $(ARGS)

sim-mutants:
	@$(INSTALL) build
	@$(BUN) scripts/sim-mutants.ts $(ARGS)

big-cluster:
	@$(INSTALL) build
	@$(BUN) scripts/big-cluster.ts $(ARGS)

powercut:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/powercut.ts $(ARGS)

vm:
	$(call need-root,building the disk of a Debian system)
	@$(INSTALL) vm
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/vm.ts $(ARGS)

soak:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts
	@$(BUN) scripts/soak.ts $(ARGS)

check:
	@$(INSTALL) build
	@$(BUN) scripts/check.ts

reference:
	@$(INSTALL) build
	@$(BUN) scripts/reference.ts

bytecode-order:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/current-programs.ts
	@$(BUN) scripts/record-bytecode-order.ts

docs:
	@$(INSTALL) build
	@sh scripts/install-conda.sh .cache/mdbook 'mdbook=0.5'
	@$(BUN) scripts/docs-site.ts

clean:
	@sh scripts/clean.sh
