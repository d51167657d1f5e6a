# Tests a tag, builds its files, and starts each of them. This workflow has not run on GitHub yet.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      options: --privileged # some tests make network and mount namespaces
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version-file: tests/go/go.mod
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: |
          apt-get update
          apt-get install --yes python3-dev python3-venv
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$PWD"
      - run: .ci/run

  build:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2 # fetches each Python that the modules are compiled for
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" pyproject.toml
      - run: make dist
      - name: Build the image
        run: |
          docker build --file Containerfile --tag corum .
          docker save corum | gzip > dist/corum-image.tar.gz
      - name: Start the image
        run: |
          docker run --detach --name corum corum
          docker exec corum etcdctl --command-timeout=60s put key value
          docker stop corum
      - name: Start the wheel
        working-directory: ${{ runner.temp }}
        run: |
          python3 -m venv wheel
          wheel/bin/pip install "$GITHUB_WORKSPACE"/dist/*.whl
          wheel/bin/etcd &
          wheel/bin/etcdctl --command-timeout=60s put key value
          kill $!
          wait # the next step needs its ports
      - name: Start the Debian package
        run: |
          sudo apt-get install --yes ./dist/*.deb
          sudo systemctl start etcd
          etcdctl --command-timeout=60s put key value
      - uses: actions/upload-artifact@v4
        with:
          name: corum-${{ github.sha }}
          path: dist/
