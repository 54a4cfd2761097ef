# Builds the source package, the wheels and the chart, and keeps them as artifacts. For a tag, it
# attaches them to a GitHub release. It publishes nothing to a package index or a registry.
# `[tool.cibuildwheel]` in pyproject.toml says how each compiled wheel is built and tested.
name: wheels

on:
  push:
    tags: ["*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag names a release's version
        if: github.ref_type == 'tag'
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
          case $version in *.dev*)
            echo "::error::$version is unreleased: tag a commit whose version has no .dev"
            exit 1
          esac
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag $GITHUB_REF_NAME does not match the version: name it v$version"
            exit 1
          fi

  compiled:
    needs: version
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
          python-version: "3.14"
      - run: python -m pip install cibuildwheel==4.4.0
      - run: python -m cibuildwheel --output-dir dist
        env:
          CIBW_SKIP: ${{ matrix.libc == 'manylinux' && '*-musllinux_*' || '*-manylinux_*' }}
      - uses: actions/upload-artifact@v6
        with:
          name: wheels-${{ matrix.libc }}-${{ runner.arch }}
          path: dist/*.whl
          if-no-files-found: error

  # deploy/systemd/install needs the dependencies too, because its machines have no package index.
  bundles:
    needs: compiled
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.14
      - uses: actions/download-artifact@v7
        with:
          pattern: wheels-manylinux-*
          merge-multiple: true
          path: dist
      - run: |
          for architecture in x86_64 aarch64; do
            scripts/bundle_wheels "quorate-wheels-$architecture.tar" dist/*_"$architecture".whl
          done
      - uses: actions/upload-artifact@v6
        with:
          name: bundles
          path: quorate-wheels-*.tar
          if-no-files-found: error

  chart:
    needs: version
    runs-on: ubuntu-24.04 # includes Helm
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: helm package deploy/kubernetes/chart --destination dist
      - uses: actions/upload-artifact@v6
        with:
          name: chart
          path: dist/*.tgz
          if-no-files-found: error

  # pip takes this wheel where no compiled one fits. It is built from the source package.
  source:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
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

  # Only this job may write, so it runs no code from the repository or from a package index.
  release:
    if: github.ref_type == 'tag'
    needs: [compiled, bundles, chart, source]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
          path: dist
      - run: (cd dist && sha256sum -- *) >SHA256SUMS
      # The release exists already if it was made on GitHub's page, or if this job is run again.
      - run: >-
          gh release view "$GITHUB_REF_NAME" >/dev/null ||
          gh release create "$GITHUB_REF_NAME" --verify-tag
          --title "Quorate ${GITHUB_REF_NAME#v}"
          --notes "See CHANGELOG.md for the changes, and docs/install.md for how to use these files.";
          gh release upload "$GITHUB_REF_NAME" dist/* SHA256SUMS --clobber
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
