# Lint, the tests and the site. Tests that need a browser, a server or Docker are skipped where that is missing.
name: test
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      image: debian:12
      options: --init --privileged  # Some faults need network namespaces and small disks.
    env:
      CHAOSCTL_BROWSER: required
      CHAOSCTL_SERVERS: required
      CHAOSCTL_ENGINE: required
    steps:
      - run: apt-get update && apt-get install --yes curl git make nats-server nodejs procps python3-venv rabbitmq-server
      - uses: actions/checkout@v5
      - run: make browser servers engine
      - run: make lint test
      - run: .venv/bin/mypy --platform darwin
      - run: make test LEVEL=thorough
  newest-python:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with: { path: "我的 项目" }
      - uses: actions/setup-python@v6
        with: { python-version: "3.15" }
      - run: make demo test
        working-directory: "我的 项目"
  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.12" }
      - run: brew install postgresql@17 redis
      - run: make demo
      - run: make test
      - run: . .venv/bin/activate && chaosctl explore examples/tickets/locked.toml
  simulated:  # These tests need nothing of Unix. Real processes do not run on Windows.
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    defaults:
      run: { shell: bash }  # PowerShell would ignore the failure of any command but the last of a step.
    steps:
      - run: git config --global core.autocrlf false  # Some tests compare files byte for byte.
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.12" }
      - run: python -m pip install --constraint requirements-dev.txt --editable ".[dev]"
      - run: chaosctl run --simulate raft/crash && chaosctl report --html
      - run: python -m pytest --timeout 300 -m "not processes and not conformance" tests/analysis tests/patterns
        env: { PYTHONUTF8: "1" }  # Some tests read files without naming the encoding.
  site:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.11" }
      - run: make site
      - uses: actions/upload-artifact@v6
        with: { name: site, path: build/site/ }
