# The linters, and the tests on the source and on the compiled core.
# Tests that need another program, such as Redis or Chromium, are skipped where it is missing.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make PYTHON=python lint docs

  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests of upgrades take earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/setup-node@v6
        with:
          node-version-file: .node-version
      - name: Test the source
        run: make PYTHON=python test
      - name: Test the compiled core
        run: make test-compiled
      - name: Run the long tests that need the source
        run: make test-interpreted
      - name: Install the job libraries
        run: make build/jobs/.installed
      - name: Test compiled servers
        run: make test-processes
      - name: Test the lowest versions of the dependencies
        if: matrix.python == '3.14'
        run: make test-lowest-versions
