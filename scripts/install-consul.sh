#!/bin/sh
# Installs Consul and its clients for tests and benchmarks. Takes the option of install-conda.sh.
# Debian 12 has no Consul, Traefik, Nomad or Vault, and its Prometheus is built without Consul's discovery.
exec sh scripts/install-conda.sh "$@" .cache/conda-registry consul=1.7.3 traefik prometheus nomad vault
