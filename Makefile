# Entry points for users and developers. Each target installs what it needs; only make and a network are required.

.DEFAULT_GOAL := help
.PHONY: help lab test bench chaos chores sim sim-mutants big-cluster powercut vm soak check reference build install dist dist-test firewalls secure-test lab-sites-test absent-test services-test rules-test tenants-test etcd-test registry-test containers clean install-deps

PREFIX ?= /usr/local
BUN := node_modules/.bin/bun
INSTALL := sh scripts/install.sh
INSTALL_CONDA_REGISTRY = [ -d .cache/conda-registry ] || micromamba create -q -y -p "$(CURDIR)/.cache/conda-registry" -c conda-forge consul=1.7.3 traefik prometheus nomad vault
comma := ,

define need-root
	@if [ "$$(id -u)" != 0 ]; then \
	  echo "make $@: not permitted: root is required for $(1)" >&2; \
	  echo "hint: sudo make $@; make build, make check and make test work without root (kernel tests are skipped)" >&2; \
	  exit 1; \
	fi
endef

help:
	@echo "make lab            start and verify a lab: two hosts, two networks with the same subnet (root)"
	@echo "make test           run all checks and tests; kernel tests need root"
	@echo "make bench          run the benchmarks of docs/benchmarks.md (root)"
	@echo "make chaos          apply faults to a real cluster and check its guarantees (root); ARGS='--servers 5 --seconds 300'"
	@echo "make chores         walk through an operator's life at random and check every step (root); ARGS='--seeds 30'"
	@echo "make sim            simulate thousands of clusters with faults; ARGS='--seed N' repeats one"
	@echo "make sim-mutants    simulate with known bugs, all of which must be caught"
	@echo "make big-cluster    simulate 1,000 and 10,000 nodes and print what they cost; ARGS='--nodes 3000'"
	@echo "make powercut       check the disks of running servers after simulated power cuts (root)"
	@echo "make vm             install, reboot, upgrade and restore on virtual Debian machines (root); ARGS='reboot upgrade'"
	@echo "make soak           use a cluster for an hour and check that nothing grows (root); ARGS='--minutes 480'"
	@echo "make check          format, lint, types, layering, documentation"
	@echo "make reference      write docs/reference from the tables of commands, codes and events"
	@echo "make build          build dist/ovl, a single executable"
	@echo "make install        install dist/ovl to PREFIX/bin (default /usr/local), below DESTDIR (root)"
	@echo "make dist           build packages in dist: Debian, npm, tarball; ARGS='--only x64'"
	@echo "make dist-test      install, upgrade and remove the packages in a Debian system of their own (root)"
	@echo "make secure-test    test the tunnel, its paths and servers at several sites in rarer situations (root)"
	@echo "make absent-test    test takeovers and key rotation beside failed nodes, over IPv6, NAT and reboots (root)"
	@echo "make lab-sites-test take labs/sites.yaml through changes of NAT, firewalls, addresses and servers (root)"
	@echo "make services-test  test services through rolling updates, with Docker, NAT and secure networks (root)"
	@echo "make rules-test     test closed networks, flows and apply with random rules, Docker, restores and at their limits (root)"
	@echo "make tenants-test   test tenants and limited nodes with every kind of caller (root)"
	@echo "make etcd-test      test the store on real etcd members, with their faults; OVL_TEST_ETCD names another etcd (root)"
	@echo "make registry-test  run Consul's clients against ovl, and compare ovl with Consul (root, micromamba)"
	@echo "make firewalls      run ovl beside iptables, native nf_tables rules, ufw, firewalld and dockerd (root)"
	@echo "make containers     run Docker through boots, a current Compose and Podman, LXC and machinectl (root, micromamba)"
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
	@$(BUN) scripts/dist.ts $(ARGS)

dist-test:
	$(call need-root,a Debian system in namespaces of its own)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/dist.ts
	@$(BUN) scripts/test.ts test/long/debian-package test/long/installations

secure-test:
	$(call need-root,network namespaces and WireGuard devices)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/secure test/long/server-sites test/long/tls-links test/long/paths

absent-test:
	$(call need-root,network namespaces and WireGuard devices)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/absent-hosts

lab-sites-test:
	$(call need-root,network namespaces and WireGuard devices)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/lab-sites

services-test:
	$(call need-root,network namespaces and firewall rules)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/services/

rules-test:
	$(call need-root,network namespaces and firewall rules)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/rules/

tenants-test:
	$(call need-root,hosts in namespaces of their own)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/tenants/

etcd-test:
	$(call need-root,hosts in namespaces of their own)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/etcd/

# Debian 12 has no Consul, Traefik, Nomad or Vault, and its Prometheus is built without Consul's discovery.
registry-test:
	$(call need-root,hosts in namespaces of their own)
	@$(INSTALL) test
	@sh scripts/unpack-packages.sh .cache/registry patroni postgresql-15 python3-consul2
	@$(INSTALL_CONDA_REGISTRY)
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/registry/

firewalls:
	$(call need-root,network namespaces and firewall rules)
	@$(INSTALL) test
	@sh scripts/unpack-packages.sh .cache/firewalls ufw firewalld dbus-daemon
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/firewalls

# Debian 12 has neither Compose 2 nor a Podman with network plugins.
containers:
	$(call need-root,container engines in namespaces of their own)
	@$(INSTALL) test
	@sh scripts/unpack-packages.sh .cache/container-managers lxc systemd-container dbus-daemon
	@sh scripts/unpack-packages.sh .cache/images nginx redis-server
	@[ -d .cache/conda-containers ] || micromamba create -q -y -p "$(CURDIR)/.cache/conda-containers" -c conda-forge docker-compose podman netavark
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts test/long/containers/

lab:
	$(call need-root,network namespaces$(comma) links and firewall rules)
	@$(INSTALL) lab
	@$(BUN) scripts/build.ts
	@dist/ovl lab up -q
	@dist/ovl lab verify --name red-green

test:
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/test.ts $(ARGS)

bench:
	$(call need-root,network namespaces and links)
	@$(INSTALL) test
	@! command -v micromamba >/dev/null || $(INSTALL_CONDA_REGISTRY)
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/bench.ts $(ARGS)

chaos:
	$(call need-root,network namespaces and packets that are lost in them)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/chaos.ts $(ARGS)

chores:
	$(call need-root,network namespaces for the daemons)
	@$(INSTALL) test
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/chores.ts $(ARGS)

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
	@$(INSTALL) vm
	@$(BUN) scripts/build.ts
	@$(BUN) scripts/soak.ts $(ARGS)
	@$(BUN) scripts/vm.ts clock certificate full-disk log-rotation

check:
	@$(INSTALL) build
	@$(BUN) scripts/check.ts

reference:
	@$(INSTALL) build
	@$(BUN) scripts/reference.ts

clean:
	@sh scripts/clean.sh
