"""The fields of a table's pydantic model, seen as the keys of a file."""

from typing import TypeGuard

from pydantic import ConfigDict, TypeAdapter
from pydantic.fields import FieldInfo

from chaosctl.experiment.table import TableModel


def is_table(annotation: object) -> TypeGuard[type[TableModel]]:
    return isinstance(annotation, type) and issubclass(annotation, TableModel)


def fields_by_key(model: type[TableModel]) -> dict[str, FieldInfo]:
    """Return the fields of a table by their keys in the file."""
    return {field.alias or name: field for name, field in model.model_fields.items()}


def convert_to_field_type(field: FieldInfo, value: object) -> object:
    """Convert a valid value to the field's type. Nested tables are already built."""
    is_list_of_tables = isinstance(value, list) and any(isinstance(item, TableModel) for item in value)
    if isinstance(value, TableModel) or is_list_of_tables:
        return value
    strict = ConfigDict(strict=True, arbitrary_types_allowed=True)
    return TypeAdapter(field.rebuild_annotation(), config=strict).validate_python(value)
