"""The way in for `chaosctl` and `python -m chaosctl`."""

import gc
import sys

SELDOM = 10_000
"""So many new objects before Python looks for cycles: most of what a short command makes are modules, and they stay."""


def main() -> None:
    """Run the command line, and end the process with its exit code."""
    gc.set_threshold(SELDOM)
    try:
        from chaosctl import cli  # noqa: PLC0415 - a node process imports chaosctl without Typer and Rich

        cli.main()
    except (MemoryError, OSError, ImportError) as error:  # There is too little of something even to explain the error.
        what = "There is not enough memory" if isinstance(error, MemoryError) else repr(error)
        sys.stderr.write(f"chaosctl had to stop: {what}.\n")
        sys.exit(3)  # As errors.ExitCode.RUN_ERROR, which may be what cannot be imported.
    finally:
        gc.freeze()  # Else Python would look at every object once more before it ends: a sixth of a short command.


if __name__ == "__main__":
    main()
