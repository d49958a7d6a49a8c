# Runs all suites and proofs each night, in shards. This workflow passes actionlint, but has not run on a real runner.
name: nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  shard:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    # The tests need root on Debian 12, namespaces of their own, and the kernel's modules. The image has git and make.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init
      volumes:
        - /lib/modules:/lib/modules:ro
    steps:
      - uses: actions/checkout@v6
        with:
          # The compatibility tests build each release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make test-all SHARD=${{ matrix.shard }}/${{ strategy.job-total }} ARGS='--results dist/test-all'
      # `make test-results ARGS='--results DIR'` lists the results of all shards that are unpacked into one folder.
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: results-${{ matrix.shard }}
          path: dist/test-all
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: failed-runs-${{ matrix.shard }}
          path: |
            dist/chaos
            dist/chores
            dist/parity
          if-no-files-found: ignore
