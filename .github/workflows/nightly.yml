# The tests that are too long for each commit: more seeds, experiments on processes, the docs' commands, users' machines.
name: nightly
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  long:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        target:
          - conformance SHARD=1/4
          - conformance SHARD=2/4
          - conformance SHARD=3/4
          - conformance SHARD=4/4
          - soak
          - violations
          - counterexamples
          - mutation
          # On one disk, the runs delay each other's syncs and end as unknown.
          - databases TMPDIR=/dev/shm
          - findings
    container:
      image: debian:12
      options: --init --privileged --shm-size 4g  # Some faults need network namespaces and small disks.
    env:  # A test fails, and is not skipped, if one of these is missing.
      CHAOSCTL_BROWSER: required
      CHAOSCTL_SERVERS: required
      CHAOSCTL_ENGINE: required
    steps:
      - run: apt-get update && apt-get install --yes curl git make nodejs npm procps python3-venv
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - run: make browser servers engine
      - run: apt-get install --yes galera-4 rabbitmq-server rsync zookeeper
      - name: Take NATS from Debian 13, because `sync_interval` needs 2.10
        run: sed -i s/bookworm-updates/trixie/ /etc/apt/sources.list.d/debian.sources && apt-get update && apt-get install --yes nats-server/trixie
      - uses: mamba-org/setup-micromamba@v2  # `findings` needs old versions of some programs.
      - run: make ${{ matrix.target }}
  environments:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container:
      image: debian:12
      options: --init --privileged  # Each environment drops the privileges that its users lack.
    steps:
      - run: apt-get update && apt-get install --yes bzip2 curl git make nodejs procps python3-venv
      - uses: actions/checkout@v4
      - run: make servers
      - uses: mamba-org/setup-micromamba@v2  # For the other versions of Python.
      - run: make environments WITH_TESTS=1
  versions:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: |
            3.15
            3.14
            3.13
            3.12
            3.11
      - run: make versions
  pythons:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with: { python-version: "${{ matrix.python }}" }
      - run: make test
