"""Shows what a search has found: in the terminal, on an HTML page and in CI.

The input is the `ApplicationExploration` of explore.json, in which the oracle has already decided and worded each
finding. These modules arrange it, and add a diagram of the trial's messages from the recording. Names and log lines
come from the application, so they pass through `printable` before they reach a terminal.

    screen.py           the first screen, which tells the worst finding; start here
    findings_text.py    the rest of the report, whose sentences the other formats reuse
    findings.html.j2    the page
    ci.py               JUnit's test cases, and GitHub's annotations
    result.py           offers these formats to `chaosctl report`
    first_trial.py      chooses the trial to draw for a single run, such as a regression test
    trials_text.py      lists the trials of a file, for `chaosctl validate`
"""
