"""Prints the experiment file of a service: [NUMBER] [HABIT=VALUE...]."""

import sys

from tests.services.generated.drawing import draw_service
from tests.services.generated.experiment_file import experiment_file
from tests.services.generated.habits import Service

words = sys.argv[1:]
if words and words[0].isdigit():
    words = draw_service(int(words[0])).words + words[1:]
print(experiment_file(Service.from_words(words)))
