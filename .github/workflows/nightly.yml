# The tests that are too long for each commit: every shipped experiment, runs on processes, and the docs' commands.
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
    timeout-minutes: 240
    container:
      image: debian:12
      options: --init --privileged --shm-size 4g  # Some faults need network namespaces and small disks.
    env:  # A test fails, and is not skipped, if one of these is missing.
      CHAOSCTL_BROWSER: required
      CHAOSCTL_SERVERS: required
      CHAOSCTL_ENGINE: required
    steps:
      - run: apt-get update && apt-get install --yes curl git make nodejs npm procps python3-venv
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$PWD"
      - run: make browser servers engine
      - run: apt-get install --yes galera-4 rabbitmq-server rsync zookeeper
      - name: Take NATS from Debian 13, because `sync_interval` needs 2.10
        run: sed -i s/bookworm-updates/trixie/ /etc/apt/sources.list.d/debian.sources && apt-get update && apt-get install --yes nats-server/trixie
      - run: make conformance
