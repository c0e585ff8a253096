# The tests that are too long for each commit: more seeds, every experiment on processes, every command in the docs.
name: nightly
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
jobs:
  conformance:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: debian:12
      options: --privileged  # Some faults need network namespaces and small disks.
    env:
      CHAOSCTL_BROWSER: required
      CHAOSCTL_SERVERS: required
    steps:
      - run: apt-get update && apt-get install --yes git make nodejs procps python3-venv
      - uses: actions/checkout@v4
      - run: make browser servers
      - run: make conformance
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
