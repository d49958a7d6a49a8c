# Runs .ci/run for each change. This workflow passes actionlint, but has not run on a real runner.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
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
      - run: make ci
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: failed-runs
          path: |
            dist/chaos
            dist/chores
            dist/parity
          if-no-files-found: ignore
