# This workflow has not run on GitHub. actionlint accepts it.
name: Long tests

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: long-tests

jobs:
  long:
    # The Kubernetes nodes need cgroup v1, which GitHub's hosted runners lack. The runner must be an otherwise idle
    # Debian machine that runs jobs as root, and has Node.js 26 and micromamba.
    runs-on: [self-hosted, linux, x64]
    # The first run also builds the Go programs, and downloads the kernels and the programs of the nodes.
    timeout-minutes: 540
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # Tests of upgrades build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: '1.27'
          cache: false
      - run: .ci/run long
