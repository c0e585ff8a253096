"""Entry point of `chaosctl` and `python -m chaosctl`."""

import gc
import sys

from chaosctl.support import garbage_collector


def main() -> None:
    """Run the command line, and end the process with its exit code."""
    garbage_collector.begin_start_up()  # It ends when the module of the command has been imported.
    try:
        from chaosctl import cli  # noqa: PLC0415 - a node process imports chaosctl without Typer and Rich

        cli.main()
    except (MemoryError, OSError, ImportError) as error:  # Too few resources even for the normal error handler.
        what = "There is not enough memory" if isinstance(error, MemoryError) else repr(error)
        sys.stderr.write(f"chaosctl had to stop: {what}.\n")
        sys.exit(3)  # ExitCode.RUN_ERROR, which we may be unable to import.
    finally:
        # Python collects garbage once more when it exits, which takes a sixth of the time of a short command.
        # That collection skips frozen objects.
        gc.freeze()


if __name__ == "__main__":
    main()
