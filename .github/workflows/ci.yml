# Not yet run on GitHub. `cargo xtask test --only workflows` checks this file with actionlint.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The tests use Debian 12's packages, and need root for network namespaces and loop devices.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --ulimit nofile=32768:32768
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      # Only here: a release builds from nothing but its sources.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.runner }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - uses: actions/setup-node@v7
        with:
          node-version: 20
      # This half comes first, because it installs the Debian packages.
      - run: cargo xtask test --rest
      - run: cargo xtask test
        if: ${{ !cancelled() }}
