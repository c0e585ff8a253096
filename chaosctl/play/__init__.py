"""`chaosctl play`: break a cluster by hand in the browser, and keep what you did as an experiment.

A *game* is an experiment whose faults are the player's *moves*. So nothing here runs or judges in a way of its own.
Each move changes an ordinary file, an ordinary run records rows, and the page shows a function of those rows:

    page.js ── move ──► server.py ──► game.py ── file ──► simulated.py or live.py
       ▲                                                          │
       └─────────────── picture ────── picture.py ◄───── rows ────┘

    game.py         which moves are possible, and the file that they make
    picture.py      what a run looks like at one time
    data.py         what each simulated node holds, as its pattern declares with `Role.variables`
    remedies.py     the same game with a change that may cure its harm
    results.py      the verdict so far, the clients' card, and the results without and with a remedy
    engine.py       what the two ways to run a game share
    simulated.py    simulates the file again after each move, which also gives rewind, undo and the verdict so far
    live.py         sends each move to a run on real processes, which is `driver.py` in a child process
    server.py       serves the page to one player, and ends a game that nobody watches
"""
