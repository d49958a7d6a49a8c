# Writes the release folder for a tag; docs/development/publishing.md names the settings that it needs.
# This workflow passes actionlint, but has not run on a real runner.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    # The packages' checksums depend on the packers' versions, which are those of Debian 12.
    container:
      image: buildpack-deps:bookworm
      options: --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # The build is a step of its own, so that it runs without the secret key.
      - run: make dist
      - run: make release ARGS='--from dist'
        env:
          RELEASE_URL: ${{ vars.RELEASE_URL }}
          RELEASE_KEY: ${{ vars.RELEASE_KEY }}
          RELEASE_SECRET_KEY: ${{ secrets.RELEASE_SECRET_KEY }}
          RELEASE_TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: dist/release
          compression-level: 0
          if-no-files-found: error
