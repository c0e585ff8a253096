"""The scope of an application: services that get the user's own requests. effects.py checks those requests."""

from typing import ClassVar

from typing_extensions import TypeVar

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.values import TomlTable
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.services.experiment.defaults import has_own_requests
from chaosctl.services.experiment.validation.effects import check_application
from chaosctl.services.experiment.validation.scope import ServicesScope

A_co = TypeVar("A_co", bound=ApplicationExperiment, default=ApplicationExperiment, covariant=True)


class ApplicationScope(ServicesScope[A_co]):
    """Services with a scenario, with effects, or with operations that belong to no standard workload."""

    model: ClassVar[type[ApplicationExperiment]] = ApplicationExperiment

    @classmethod
    def is_named(cls, data: TomlTable, catalogue: Catalogue) -> bool:
        return super().is_named(data, catalogue) and has_own_requests(data)

    def check_subject(self) -> None:
        super().check_subject()
        check_application(self)
