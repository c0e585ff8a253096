# The tests that are too long for each commit: more seeds, experiments on processes, the docs' commands, users' machines.
name: nightly
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  conformance:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: debian:12
      options: --init --privileged  # Some faults need network namespaces and small disks.
    env:
      CHAOSCTL_BROWSER: required
    steps:
      - run: apt-get update && apt-get install --yes curl git make nodejs procps python3-venv
      - uses: actions/checkout@v4
      - run: make browser servers
      - run: apt-get install --yes nats-server rabbitmq-server zookeeper  # Tests that need a newer NATS are skipped.
      - run: make conformance
  environments:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: debian:12
      options: --init --privileged  # Each environment drops the privileges that its users lack.
    steps:
      - run: apt-get update && apt-get install --yes curl git make nodejs procps python3-venv
      - uses: actions/checkout@v4
      - run: make servers
      - run: make environments WITH_TESTS=1
  versions:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: { python-version: "${{ matrix.python }}" }
      - run: make test
