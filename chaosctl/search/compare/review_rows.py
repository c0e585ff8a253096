"""Joins the files and the `--vary` options of `chaosctl compare` into the rows of one design review.

Each file with each combination of values is loaded as a review of its own, and their designs are listed together.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.review import Design, Review, is_review, load_review
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.toml.diagnostics import diagnostic_without_line
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.compare.columns import ColumnSpec, list_columns, short_name
from chaosctl.search.compare.names import variant_names
from chaosctl.support.errors import BadInput, Diagnostic


def load_rows(experiments: Sequence[str], varied: Sequence[str], overrides: Sequence[str]) -> Review | None:
    """Return one review with the designs of all files and values, or None if no file is a review. Raises BadInput."""
    specs = list_columns(experiments, (), varied)
    others = [spec for spec in specs if not is_review(find_experiment(spec.experiment), (*overrides, *spec.overrides))]
    if len(others) == len(specs):
        return None
    if others:
        problem = "its faults have no `per_year`, so it cannot be compared with a design review."
        raise BadInput.in_file(others[0].experiment, problem)

    reviews = _load_reviews(specs, overrides)
    if len(reviews) == 1:
        return reviews[0]
    for spec, review in zip(specs, reviews, strict=True):
        _require_same_columns(review, spec, reviews[0], specs[0])
    name = " vs ".join(dict.fromkeys(review.name for review in reviews))
    return Review(name, _named_designs(specs, reviews), reviews[0].faults)


def only_cell(review: Review, name: str | None) -> Review:
    """Return the review with only the cell "DESIGN/FAULT", if one is named. That cell has no budget per year."""
    if name is None:
        return review
    cells = {f"{design.name}/{fault.name}": (design, fault) for design, fault in product(review.designs, review.faults)}
    if name not in cells:
        raise BadInput([diagnostic_without_line("--cell", unknown_name_text("cell", name, list(cells)))])
    design, fault = cells[name]
    budget = [threshold for threshold in review.budget if threshold not in review.yearly_budget]
    return replace(review, designs=[replace(design, budget=budget)], faults=[fault])


def _load_reviews(specs: Sequence[ColumnSpec], overrides: Sequence[str]) -> list[Review]:
    """Return the review of each file and combination. Raises BadInput with each of their errors once."""
    reviews = []
    errors: list[Diagnostic] = []
    for spec in specs:
        try:
            review = load_review(find_experiment(spec.experiment), catalogue(), (*overrides, *spec.overrides))
        except BadInput as error:
            errors += [_at_varied_value(each, spec) for each in error.diagnostics]
        else:
            assert review is not None, "every file is a review"
            reviews.append(review)
    if errors:
        raise BadInput(list(dict.fromkeys(errors)))
    return reviews


def _at_varied_value(error: Diagnostic, spec: ColumnSpec) -> Diagnostic:
    """Return an error that names --vary in place of a --set that nobody typed."""
    for override in spec.overrides:
        if error.file == f"--set {override}":
            return replace(error, file=f"--vary {override}")
    return error


def _require_same_columns(review: Review, spec: ColumnSpec, first: Review, first_spec: ColumnSpec) -> None:
    if review.faults != first.faults:
        what = "faults"
    elif review.budget != first.budget:
        what = "thresholds"
    else:
        return
    rule = f"all rows of a design review need the same {what}"
    if spec.experiment != first_spec.experiment:
        raise BadInput.in_file(spec.experiment, f"{rule}, but those of {first_spec.experiment} differ from these.")
    raise BadInput(f"--vary: {rule}, so it cannot change them. Use --set, with one command for each value.")


def _named_designs(specs: Sequence[ColumnSpec], reviews: Sequence[Review]) -> list[Design]:
    """Return the rows, named as in "cold lag=5m". A design has its file in its name if another file has one like it."""
    variants_by_design: dict[tuple[str, str], list[tuple[ColumnSpec, Design]]] = {}
    for spec, review in zip(specs, reviews, strict=True):
        for design in review.designs:
            variants_by_design.setdefault((spec.experiment, design.name), []).append((spec, design))
    file_counts = Counter(name for _file, name in variants_by_design)
    files = list(dict.fromkeys(spec.experiment for spec in specs))

    rows = []
    for (file, name), variants in variants_by_design.items():
        words = [name]
        if file_counts[name] > 1:
            words = list(dict.fromkeys([short_name(file, files), name]))
        elif len(variants_by_design) == 1:
            words = []
        rows += _rows_of_design(words, variants)
    return rows


def _rows_of_design(words: Sequence[str], variants: Sequence[tuple[ColumnSpec, Design]]) -> list[Design]:
    """Return a row for each variant that differs. `--vary designs.cold...` leaves the other designs with one."""
    distinct: list[tuple[ColumnSpec, Design]] = []
    for spec, design in variants:
        if all((design.data, design.operator_delay_s) != (each.data, each.operator_delay_s) for _, each in distinct):
            distinct.append((spec, design))
    if len(distinct) == 1:
        _, design = distinct[0]
        return [replace(design, name=" ".join(words) or design.name)]
    names = variant_names([spec.label for spec, _ in distinct])
    return [replace(design, name=" ".join([*words, name])) for name, (_, design) in zip(names, distinct, strict=True)]
