# Everything a fresh clone needs: Python >= 3.11, git and make. `make demo` and `make test` set up by themselves.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
SEEDS := 10000
# Tests: half of the time of most is waiting for processes, in real time.
AT_ONCE := 3
# A test that hangs ends after 300 seconds; the longest takes less on a machine that is ten times slower.
PYTEST := $(BIN)/pytest -n $(AT_ONCE) --dist loadgroup --timeout 300
# CI runs all but those of `make conformance`: also some seeds of each pattern, a browser and real servers.
TESTS := not thorough and not conformance
PYTHONS := python3.12 python3.13
BLIND := --seeds 1000 --seconds 20
MUTANTS := --seed 1 --count 50

# Hundreds of processes start here: without bytecode on the disk, each would compile everything again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: demo test setup conformance databases findings soak convictions versions bench browser servers clean docs

demo: $(VENV)/.installed  ## A partition, twice: acknowledged withdrawals are lost; then one line of the file prevents it.
	@$(BIN)/python examples/split-brain/demo.py

test: $(VENV)/.developer  ## What to run before a commit: ruff, mypy, and all tests that need nothing but Python.
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(PYTEST) -m '$(TESTS)'

conformance: $(VENV)/.developer  ## All that CI has no time for: more seeds, each experiment on processes too, each command of the docs in full.
	CHAOSCTL_CONFORMANCE=1 $(PYTEST) -m 'thorough or conformance'

databases: $(VENV)/.developer servers  ## The transaction experiments on PostgreSQL and MariaDB too: half an hour.
	$(BIN)/python -m tests.backends.databases

findings: $(VENV)/.developer  ## Published findings about the servers that are installed here, repeated, each with its control. ONLY=redis chooses some.
	$(BIN)/python docs/write_findings.py $(ONLY)

docs: $(VENV)/.developer  ## Brings tables, outputs and pictures in README, docs/ and results/ up to date.
	$(BIN)/python docs/write_reference.py
	$(BIN)/python docs/write_tables.py
	$(BIN)/python docs/draw_report.py

.PHONY: baselines
baselines: $(VENV)/.developer  ## Saves every committed baseline again. Read the diff before you commit it.
	$(BIN)/chaosctl report --save-baseline $(patsubst %.baseline.json,%.toml,$(shell git ls-files '*.baseline.json'))

soak: $(VENV)/.developer  ## 10,000 seeds of each pattern under a swarm of faults; interrupted, it goes on where it stopped.
	$(BIN)/chaosctl sweep --swarm --seeds $(SEEDS) $(wildcard tests/soak/*.toml)

versions: $(VENV)/.developer  ## The same bytes from other versions of Python (PYTHONS) as from this one.
	for each in $(PYTHONS); do $$each -m venv $(VENV)/$$each && $(VENV)/$$each/bin/pip install -q -e '.[dev]' || exit 1; done
	CHAOSCTL_PYTHONS="$(PYTHONS:%=$(CURDIR)/$(VENV)/%/bin/python)" \
		$(BIN)/pytest -n 2 tests/runtimes/test_simulation_reproducible.py

convictions: $(VENV)/.developer  ## Every broken variant and mutant convicted: aimed, and blind within a bound (BLIND).
	$(BIN)/python benchmarks/first_violation.py --check $(BLIND)

.PHONY: mutation
mutation: $(VENV)/.developer  ## How many mistakes at random places of the patterns go unseen (MUTANTS="--seed 7 --count 100").
	$(BIN)/python -m tests.mutants.mutation $(MUTANTS)

browser:  ## Debian's Chromium for the tests of pages; without it they are skipped, with the reason.
	@command -v chromium >/dev/null && command -v chromedriver >/dev/null || \
		{ apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends \
		chromium chromium-driver >/dev/null; } || \
		{ echo "not installed: needs root and Debian: apt-get install chromium chromium-driver"; exit 1; }

servers:  ## Debian's database servers and message brokers for the tests on real ones; without them those are skipped, with the reason.
	@ls /usr/lib/postgresql/*/bin/initdb /usr/sbin/mariadbd /usr/bin/redis-server /usr/bin/etcd >/dev/null 2>&1 || \
		{ apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends \
		postgresql mariadb-server redis-server etcd-server >/dev/null; } || \
		{ echo "not installed: needs root and Debian: apt-get install postgresql mariadb-server redis-server etcd-server"; exit 1; }

bench: $(VENV)/.developer  ## The speeds we claim, as ratios.
	for file in $(filter-out %/measuring.py %/ping_pong.py,$(wildcard benchmarks/*.py)); do $(BIN)/python $$file || exit 1; done

setup: $(VENV)/.developer

$(VENV):
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "chaosctl needs Python 3.11 or newer. Try: make PYTHON=python3.12 $(MAKECMDGOALS)")'
	@$(PYTHON) -m venv $(VENV) >/dev/null || { rm -rf $(VENV); echo "Python cannot create $(VENV). On Debian and Ubuntu: apt install python3-venv"; exit 1; }

$(VENV)/.installed: pyproject.toml | $(VENV)
	@echo "Installing chaosctl into $(VENV) ..."
	@$(BIN)/pip install -qq --disable-pip-version-check -e .
	@touch $@

$(VENV)/.developer: pyproject.toml | $(VENV)
	@$(BIN)/pip install -qq --disable-pip-version-check -e '.[dev]'
	@touch $(VENV)/.installed $@

clean:
	rm -rf $(VENV) build dist
