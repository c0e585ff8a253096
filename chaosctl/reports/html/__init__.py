"""Reports as one HTML file that needs no network, and is readable in light and dark, in print and by keyboard.

- page.py renders one run. tracks.py and plots.py supply its plots over time, which templates/zoom.js zooms.
- search_page.py and compare_page.py render the commands that make many runs.
- index.py and trends.py render the overview of a results folder, and stamps.py ties each page to its result.
- navigation.py links each page to the index and to its parent.
- sequence.py, log.py, log_steps.py, heartbeats.py and states.py collect what templates/diagram.js draws as a sequence
  diagram. harms.py lists the lost writes and the stale reads.
- The other modules compute the coordinates of SVG pictures.

The markup is in templates/. Jinja escapes every value, because the tested programs write part of the text.
"""
