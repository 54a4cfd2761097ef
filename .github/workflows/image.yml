# Builds the compiled image, tries it, and keeps it as an artifact for `docker load`.
# It publishes nothing.
name: image

on:
  push:
    tags: ["*"]
  pull_request:
    paths: [.dockerignore, .github/workflows/image.yml, deploy/Dockerfile]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  image:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker build --file deploy/Dockerfile --tag quorate .
      - name: Check that the core is compiled
        run: docker run --rm quorate --version | grep --fixed-strings '(compiled)'
      - name: Write to a node, and stop it in order
        timeout-minutes: 3
        run: |
          docker run --detach --name node --read-only quorate serve --single --insecure
          until [ "$(docker inspect --format '{{.State.Health.Status}}' node)" = healthy ]; do
            sleep 1
          done
          docker exec node quorate put greeting hello
          docker exec node quorate get greeting | grep --line-regexp hello
          docker stop node
          [ "$(docker wait node)" = 0 ]
      - name: Show the node's log
        if: failure()
        run: docker logs node
      - run: docker save quorate | gzip >quorate-image.tar.gz
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ runner.arch }}
          path: quorate-image.tar.gz
          if-no-files-found: error
