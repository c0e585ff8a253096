"""A generator of ordinary HTTP services whose right verdict is known.

Every service is the same shop, which stores orders. Services differ in their *habits*, all of which are correct, so a
service must pass unless it also has a planted bug. Then the check that the bug names must fail.

    habits.py            the habits, each with its source
    bugs.py              the bugs, each with its check
    drawing.py           the service that a number stands for
    experiment_file.py   the file that the service's author would write
    shop/                the program

To look at the service with the number 7:

    .venv/bin/python -m tests.services.generated 7 > shop.toml && .venv/bin/chaosctl run shop.toml

Words such as `login=guest bug=forgets-deletes` may follow the number, or replace it.
"""
