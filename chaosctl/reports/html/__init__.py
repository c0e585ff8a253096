"""Reports as one HTML file that needs no network, and is readable in light and dark, in print and by keyboard.

page.py renders one run; searches.py a sweep, an exploration or a comparison. plots.py, timeline.py and messages.py
compute the coordinates of their SVG pictures. The markup is in templates/ (Jinja, everything escaped).
"""
