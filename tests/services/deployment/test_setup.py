"""The copy of a project that a container gets leaves out the results, wherever `--results` puts them."""

from chaosctl.recording.files.folder import create_run_folder
from chaosctl.services.deployment.setup import results_folders_around

STARTED = "2026-07-01T12:00:00Z"


def test_results_are_found_by_their_layout_and_not_by_their_name(tmp_path):
    results = tmp_path.resolve() / "results" / "project" / "other"
    run = create_run_folder(results, "shop", 1, STARTED)
    control_run = create_run_folder(run / "without-faults", "shop", 1, STARTED)
    create_run_folder(results, "blog", 1, STARTED)
    (results / "sources").mkdir()

    assert results_folders_around(run) == [results / "blog", results / "shop"]
    assert results_folders_around(control_run) == [results / "blog", results / "shop", control_run.parent]
