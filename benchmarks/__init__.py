"""Benchmarks. Each script asks one question in its docstring, and answers it with `measure(size) -> Iterator[Row]`."""
