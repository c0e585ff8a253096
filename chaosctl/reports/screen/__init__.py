"""The *screen*: the one layout in which every command gives its result.

    ✓ PASS  split  ·  split-brain, 5 nodes, simulated                  the headline
      The data stayed consistent. The majority was down for 0.23 s.    the answer

    ✓ 11 checks        no write lost, no stale read                    the gate
    ✓ downtime < 1s    0.23 s

                       0 s             2 s             4 s             the strip
      partition                        ━━━━━━━━━━━━━━━━
      succeeded        ████████████████_▁▅▅▅▅▅▅▅▅▅▅▅▅▅▆████████████

                       before   faults   whole run                     the table, or else the steps of a failure
      availability      100 %     52 %        83 %

      Adapted  workload.rate = 50                                      the notes
      More     chaosctl report split                                   the commands

`blocks.py` has these blocks as plain data, and `layout.py` draws them. `of_run.py` fills them in for one run, with a
module for each block. The searches fill in the same blocks (`searches/`), and HTML, Markdown and JUnit show them too.
A design review has a *matrix* of designs and faults in place of the gate, the strip and the table.

The blocks never change their order, so that the eye learns where to look. A cell holds a value and never a sentence,
and a doubt is a sign on its number (`wording/numbers.py`). What does not fit here belongs to `chaosctl report`.
"""
