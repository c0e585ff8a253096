"""Does an application keep its data consistent if a connection breaks, a program crashes or two requests race?

`chaosctl explore` finds out by fault injection. It sends the requests of the user's scenario repeatedly, each time with
one fault, and compares what they change with what they change without the fault. One such attempt is a *trial*.

This page follows a real trial (tests/applications/oracle/recorded/polled-counter-bug.jsonl.gz). The application counts
votes: `POST /votes/*` inserts a row into `votes` and adds 1 to `totals`, both in one transaction.

1. Warm-up (`execution/warm_up/`). chaosctl starts the application, runs the scenario, and notes the messages that
   each request causes between the services. Two of them are:

       api -> db: COMMIT (INSERT votes, UPDATE totals)
       db -> api: answer to COMMIT (INSERT votes, UPDATE totals)

2. Plan (`plan/`). Those messages show where a fault is dangerous. If the response to a commit is lost, the API cannot
   know whether the vote was counted. So the plan has this trial, which `search/` hands to a running instance:

       reset at db -> api: answer to COMMIT (INSERT votes, UPDATE totals) [POST /votes/*]

3. Execution (`execution/trial.py`). The runner reads the database, sends the request, resets the connection at that
   message, waits for late work, and reads the database again. The client notices nothing, and gets status 201.

4. Record (`records/trials.py`). Each phase returns a frozen record, and together they are the `Trial`. All later steps
   read only such records. The trial has two *changes*:

       totals, changed: votes +2 (5 -> 7)
       votes, new: voter "<id>"

5. Reference behavior (`reference/`). The runner has also sent the request without a fault. In these *reference runs*,
   the total had a new value each time but always rose by 1, so that delta is what a trial must match. The first had:

       totals, changed: votes +1 (1 -> 2)
       votes, new: voter "<id>"

6. Oracle (`oracle/`, whose docstring goes through this step in detail). No correct outcome has one vote that
   counts twice. The file says that `totals` matters, so the trial becomes a *suspect* with this cause:

       POST /votes/*, doubled: totals

7. Confirmation (`search/`). The search repeats one suspect of each cause on new servers. If it reproduces, it is
   a confirmed *finding*, and its fault is saved as a regression test.

8. Report (`reports/`). The user reads this title, followed by the rows and the deciding statements:

       Acknowledged work is duplicated. POST /votes/*, with status 201: totals.votes rose by 2.
       Without a fault, it rises by 1.
"""
