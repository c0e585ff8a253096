"""The sequence diagram of a run: one model for every kind of system, drawn as text and on the HTML page.

             client      n1            n2
                         manager       participant
    0.200 s  ├─transfer─►│             │
    0.201 s  │           ├──prepare───►│
    0.203 s  │           │◄─vote yes───┤
    0.204 s  │           ✗ crash       │

Start at `of_run.diagram_of`. A diagram is made in four stages:

1. `tracing` sorts the messages into `threads` by their causes, and `excerpt` chooses the part of the run to show.
2. `arrows` and `notes` turn the excerpt into `steps`, labelled by `words`. For an application, `request` does the
   work of these first two stages.
3. `priorities` ranks the steps and tells what caused them. `row_choice` gives the rows of the `diagram` to the most
   important steps and their causes, until it runs out of room.
4. `text` and `html.sequence` draw the rows.

A `counterexample` of the model checker needs no choice, because each of its steps gets a row.
Nor does the `trace` of a shrunk run, which the terminal shows.
"""
