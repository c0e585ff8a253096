"""Files of trials: their keys (`model.py`), what they inherit (`trial_file.py`), and their validation (`scope.py`)."""
