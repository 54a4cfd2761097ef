# Builds the source package and the wheels, and keeps them as artifacts. It publishes nothing.
# `[tool.cibuildwheel]` in pyproject.toml says how each compiled wheel is built and tested.
name: wheels

on:
  push:
    tags: ["*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  compiled:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        libc: [manylinux, musllinux]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: python -m pip install cibuildwheel==4.4.0
      - run: python -m cibuildwheel --output-dir dist
        env:
          CIBW_SKIP: ${{ matrix.libc == 'manylinux' && '*-musllinux_*' || '*-manylinux_*' }}
      - uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.libc }}-${{ runner.arch }}
          path: dist/*.whl
          if-no-files-found: error

  # pip takes this wheel where no compiled one fits. It is built from the source package.
  source:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: python -m pip install build
      - run: python -m build
      - name: Test the wheel
        run: |
          python -m pip install --constraint constraints/main.txt "$(echo dist/*.whl)[test]"
          python -m pytest tests/replica/test_recorded_logs.py tests/testing/test_temporary_cluster.py
      - uses: actions/upload-artifact@v6
        with:
          name: source
          path: dist/*
          if-no-files-found: error
