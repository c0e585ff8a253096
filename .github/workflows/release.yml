# Runs the searches that take hours, and builds the packages of a tag. It publishes nothing.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        steps:
          - ONLY=soak
          - ONLY=planted-bugs
          - ONLY=mutation
          - ONLY=databases TMPDIR=/dev/shm  # On one disk, the runs delay each other's fsyncs and end as unknown.
          - ONLY=findings
          - ONLY=environments
    container:
      image: debian:12
      options: --init --privileged --shm-size 4g  # Some faults need network namespaces and small disks.
    steps:
      - run: apt-get update && apt-get install --yes bzip2 curl git make nodejs npm procps python3-venv
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$PWD"
      - run: make browser servers engine
      - run: apt-get install --yes galera-4 rabbitmq-server rsync zookeeper
      - name: Take NATS from Debian 13, because `sync_interval` needs 2.10
        run: sed -i s/bookworm-updates/trixie/ /etc/apt/sources.list.d/debian.sources && apt-get update && apt-get install --yes nats-server/trixie
      - uses: mamba-org/setup-micromamba@v3  # For old versions of some programs, and for other versions of Python.
      - run: make release-check ${{ matrix.steps }}
  packages:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with: { python-version: "3.11" }
      - name: Build the sdist, and the wheel from it
        run: pip install build && python -m build
        env:  # The README's links and pictures lead there from a package index.
          CHAOSCTL_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
      - name: The wheel runs an experiment in an empty folder
        run: pip install dist/*.whl && cd "$(mktemp -d)" && chaosctl run raft/crash && chaosctl report --html
      - name: The tag names the version of the wheel
        run: ls "dist/chaosctl-${GITHUB_REF_NAME#v}-py3-none-any.whl"
      - uses: actions/upload-artifact@v6
        with: { name: packages, path: dist/ }
