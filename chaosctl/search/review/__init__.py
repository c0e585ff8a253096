"""A design review: each design under each fault, at the fault's real duration, and what that costs in a year.

    folder = create_folder(review, seeds, results_folder)
    document = run_review(review, seeds, folder, dask=None, progress=lambda finished, total: None)
    record_runs(document, folder)  # Only for pages that open each cell's run. It sets `run` in each cell.

`seeds` is a range. The caller saves the document as `folder / REVIEW_FILE`.
"""
