"""The recording of a run: how it is written, read back and interpreted.

`records` defines the rows, `recorder` writes them and `folder` reads them into a `Recording`. `importing` does the same
for histories of other tools. The remaining modules derive facts that checks, metrics and reports share, such as who led
or which node was down.
"""
