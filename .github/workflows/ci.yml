name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_call:
    inputs:
      all:
        description: Run `script/test --all`, which has the tests and checks outside the gate.
        type: boolean
        default: false

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests need Debian, root, namespaces and control groups. They mount overlays, which cannot live on the
    # container's own overlay, so /tmp is a volume.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: script/test ${{ (inputs.all || github.event_name == 'schedule') && '--all' || '' }}
        env:
          # Stack layers get into the cache as hard links, so it is on the file system of the test hosts.
          SLIPWAY_TEST_CACHE: /tmp/slipway-test

  # The release workflow builds for arm64. This finds code that would not compile there, and checks its system call tables.
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo check --locked --package slipway
      - run: cargo test --locked --package runtime --lib -- seccomp syscalls

  # `script/test --all` runs this check and the next too, with the same versions. Here they also run for every pull request.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    container: rust:1.100-bookworm
    steps:
      - run: cargo install --locked cargo-deny@0.19.0
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo deny --locked check licenses bans sources

  workflows:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
