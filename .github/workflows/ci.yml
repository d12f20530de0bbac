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
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests use Debian 12's packages, and need root for network namespaces and loop devices.
    container:
      image: buildpack-deps:bookworm
      options: --privileged --init --ulimit nofile=32768:32768
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      # This half comes first, because it installs the Debian packages.
      - run: cargo xtask test --rest
      - run: cargo xtask test
        if: ${{ !cancelled() }}
