"""Did a trial end correctly? This is the test oracle, a pure function of the records in `records/`.

The idea: whatever happens under a fault or in a race must also be possible without it, one request after the other.
That is atomicity and serializability as a user sees them, and it needs no specification, because the application's own
runs without a fault say what is expected. T. Warszawski and P. Bailis, "ACIDRain" (SIGMOD 2017), found 22 violations
of it in 12 shops. No rule knows the name of a table or a column.

But correct programs differ too, in a counter or a log. So a trial fails only on the user's word (an assertion, an
effect, or data that `expect.matters` names), or for what was directly observed, such as a deadlock. Every other
difference is *to review*. A wrong guess thus costs the user one line, and is no reason for a new rule.

One trial, step by step
-----------------------
In the trial of `applications/__init__.py`, a vote got status 201 and raised the total by 2. `judge.py` takes it on:

1. `rules/endings.py` lists the correct ways to end. The request was sent once and succeeded, so its only *ending* is
   that of the reference run. The new row in `votes` matches. The step of +2 is *surplus*, and that of +1 is *missing*.
2. `rules/tolerances.py` takes away harmless differences, such as a cache that is empty. No rule applies, and
   `rules/aborts.py` sees no aborted transaction either. So the difference is *wrong*.
3. `rules/invariants.py` checks each invariant. `changes_match_an_ending` returns the *anomaly* `TOO_MUCH`.
   The file has `matters = ["totals"]`, so `rules/review.py` finds nothing in it that is only to review.
4. `rules/diagnosis.py` decides that its kind is "doubled", and that it is proven, because no work is missing.
   `wording/symptoms.py` puts that into words, which makes it a *symptom*:

       Acknowledged work is duplicated. POST /votes/*, with status 201: totals.votes rose by 2.
       Without a fault, it rises by 1.

5. `verdict/causes.py` gives it a cause, and all trials with that cause become one *finding*:

       POST /votes/*, doubled: totals

From a finding to its rule
--------------------------
Search `rules/invariants.py` and `rules/race_invariants.py` for a few fixed words of the title or the question, such as
"both succeeded" or "changed nothing". Each sentence stands right above the invariant that decides it.

A title that only states a difference, as the one above does, or what "the failed attempt left", comes from
`changes_match_an_ending`. Its parts lead further:

    "Acknowledged work is duplicated"  why this harm and no other: `harm_of` in `rules/harm.py`
    "Without a fault", "Sent once"     the `Ending` that was closest: `TrialAnalysis.diffs` in `rules/endings.py`
    "the failed attempt left"          why it counts as half done: `endings_around` in `rules/partial_work.py`
    "it aborted", "looks aborted"      why an abort may not leave that row: `Leftovers._grade` in `rules/leftovers.py`
    "stays"                            why that status is unfinished: `unfinished_paths` in `rules/statuses.py`

The files
---------
    judge.py                 the verdict on one trial
    next_step.py             what the runner may ask: wait, sample again, or done
    run_check.py             the verdict on one run, such as a regression test
    rules/                   what is wrong
        invariants.py        all that must hold, each with its sentence for the report
        race_invariants.py   what must hold after a race too
        abandoned_keys.py    whether a key without an expiry keeps later requests out
        topics.py            which invariants apply to a trial
        anomalies.py         what a violated invariant returns
        diagnosis.py         the kind of an anomaly, and whether it is proven, in doubt or a question
        harm.py              what wrong data means for the client
        deviations.py        the columns and counts that differ, each with too little, too much or something else
        endings.py           the correct ways to end, and the closest of them
        tolerances.py        the differences that are harmless
        review.py            whether a difference fails, or is only to review
        aborts.py            whether an aborted transaction explains a difference
        cancellations.py     whether one request of a race has cancelled the other before its work
        leftovers.py         which rows an aborted transaction may leave
        statuses.py          which status values mean done, unfinished and aborted
        outcomes.py          which request of a route succeeds, and which are undone on purpose
        column_values.py     the final and the intermediate values of each column
        partial_work.py      what a failed attempt has left beside a successful one
    wording/                 how a report says it
        symptoms.py          the title and the details, with differences.py and holds.py
        places.py            where to look: the statements, with stacks.py for stack traces
    verdict/                 what all trials add up to
        runs.py              which trials and checks of each run count
        causes.py            the likely cause of a symptom, and the key that accepts it
        grouping.py          which trials show the same bug
        reviews.py           which differences the user can settle with one answer
        findings.py          which of those groups are confirmed
        progress.py          how much of the plan was carried out
        write_coverage.py    what was not compared, and whether that prevents a pass
        exploration.py       the verdict on a whole search
"""
