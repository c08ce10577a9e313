# Runs `npm start` and `npm test` on all three systems, and the slow tests on Linux.
name: test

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
        runner: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      - uses: dtolnay/rust-toolchain@master
        with: { toolchain: "1.100", components: "clippy, rustfmt" }
      - run: npm ci
      - run: npm start
      - run: npm test
      - if: runner.os == 'Linux'
        run: npm run test:slow
