"""Draws an API first, and then writes it as a document in some style. So the right experiment is known."""

import json
from dataclasses import dataclass
from pathlib import Path
from random import Random

import tomli
import yaml

from chaosctl.services.experiment.marks import guesses_in
from chaosctl.services.openapi.starter import openapi_starter

TEXT, INTEGER = {"type": "string"}, {"type": "integer"}

PAGINGS = {
    # The parameters, the fields of a page besides `items`, and the query and the keys that follow.
    "url": (["page"], {"next": {"type": "string", "format": "uri"}}, "", {"next": "next"}),
    "cursor": (["after"], {"next_cursor": TEXT}, "", {"next": "next_cursor", "next_parameter": "after"}),
    "number": (["page"], {"total": INTEGER}, "?page={page}", {}),
    "offset": (["skip"], {"total": INTEGER}, "?skip={offset}", {}),
    "none": ([], {}, "", {}),
}


def record(required=(), **fields):
    return {"type": "object", "properties": fields, "required": list(required)}


def operation(body=None, result=None, status="200", parameters=(), **keys):
    """Return an operation of OpenAPI 3."""
    success = {"content": {"application/json": {"schema": result}}} if result else {}
    node = {"parameters": list(parameters), "responses": {status: success, "404": {}}} | keys
    if body is not None:
        node["requestBody"] = {"content": {"application/json": {"schema": body}}}
    return node


def notes(body=None, result=None, **keys):
    """Return a document with POST /notes and GET /notes/{id}, about which there is nothing to guess."""
    body = body or record(["text"], text=TEXT)
    result = result or record(id=INTEGER, text=TEXT)
    paths = {"/notes": {"post": operation(body, result, "201")}, "/notes/{id}": {"get": operation(result=result)}}
    return {"openapi": "3.1.0", "security": [], "paths": paths} | keys


@dataclass
class Written:
    """What chaosctl has written for a document."""

    text: str

    @property
    def service(self):
        return tomli.loads(self.text)["system"]["services"]["api"]

    @property
    def operations(self):
        return self.service["operations"]

    @property
    def guesses(self):
        return "\n".join(guess for _, guess in guesses_in(self.text))


def write_for(document, resource=None, *, as_yaml=False, compose=None):
    file = Path("openapi.yaml" if as_yaml else "openapi.json")
    file.write_text(yaml.safe_dump(document) if as_yaml else json.dumps(document))
    (text,) = openapi_starter(file, resource, compose).files.values()
    return Written(text)


def draw_api(random: Random):
    """Return a document, the path of a resource in it, and the `setup` and the operations that are right for that."""
    noun = random.choice(["order", "ticket", "entry"])
    plural = noun.replace("y", "ie") + "s"
    slash, envelope = random.choice(["", "/"]), random.choice(["", "data", noun])
    field, method = random.choice(["description", "note", "title"]), random.choice(["put", "patch"])
    parent = random.choice(["", "path", "shop_id", "shopId", "shop"])
    has_key, has_etag = random.random() < 0.5, random.random() < 0.5
    parameters, page_fields, query, paging_keys = PAGINGS[random.choice(list(PAGINGS))]

    reference = {parent: INTEGER} if parent not in ("", "path") else {}
    decoys = {"latitude": TEXT, "kind": TEXT | {"enum": ["a", "b"]}, "due": TEXT | {"format": "date"}}
    fields = list((decoys | reference | {"id": INTEGER | {"readOnly": True}, field: _disguised(TEXT, random)}).items())
    random.shuffle(fields)
    schemas = {"Record": record(["id", *reference, field], **dict(fields))}
    body = _disguised({"$ref": "#/components/schemas/Record"}, random)
    result = record(**{envelope: body}, owner=record(id=INTEGER)) if envelope else body

    collection = f"/shops/{{shop}}/{plural}" if parent == "path" else f"/{plural}"
    key = random.choice(["id", "pk", f"{noun}_id", f"{noun}Id"])
    page = record(items={"type": "array", "items": body}, **page_fields)
    shop = record(["name"], id=INTEGER, name=TEXT)
    paths = {
        collection + slash: {
            "post": operation(body, result, "201", _parameters("header", ["Idempotency-Key"] if has_key else [])),
            "get": operation(result=page, parameters=_parameters("query", parameters)),
        },
        f"{collection}/{{{key}}}{slash}": {
            "get": operation(result=result),
            method: operation(body, parameters=_parameters("header", ["If-Match"] if has_etag else [])),
            "delete": operation(status="204"),
        },
        "/shops": {"post": operation(shop, shop, "201")},
        "/shops/{id}": {"get": operation(result=shop)},
    }
    document = {"openapi": "3.0.3", "paths": paths, "components": {"schemas": schemas}}

    path, prefix = collection.replace("{shop}", "{shop_id}"), f"{envelope}." if envelope else ""
    item = f"{path}/{{key}}{slash}"
    sent = dict.fromkeys(reference, "{shop_id}") | {field: "{value|text}"}
    operations = {
        "create": {"post": path + slash, "body": sent, "extract": f"{prefix}id"},
        "read": {"get": item, "extract": prefix + field, "missing": 404},
        "update": {method: item, "body": sent, "missing": 404},
        "delete": {"delete": item, "missing": 404},
        "list": {"get": path + slash + query, "extract": f"items.*.{field}"} | paging_keys,
    }
    if has_key:
        operations["create"] |= {"headers": {"Idempotency-Key": "{id}"}, "retries": 2}
    if has_etag:
        operations["read"]["version"] = "header:ETag"
        operations["update"]["headers"] = {"If-Match": "{version}"}
    setup = [{"post": "/shops", "body": {"name": "chaos-1"}, "extract": "id", "as": "shop_id"}] if parent else []
    return random.choice([document, _as_swagger(document)]), collection, setup, operations


def _parameters(place, names):
    return [{"name": name, "in": place, "schema": TEXT} for name in names]


def _disguised(schema, random):
    return random.choice([schema, {"allOf": [schema]}, {"anyOf": [{"type": "null"}, schema]}])


def _as_swagger(document):
    copy = json.loads(json.dumps(document).replace("#/components/schemas", "#/definitions"))
    for item in copy["paths"].values():
        for node in item.values():
            if request := node.pop("requestBody", None):
                node["parameters"].append({"in": "body", "name": "body"} | request["content"]["application/json"])
            for response in node["responses"].values():
                response.update(response.pop("content", {}).get("application/json", {}))
    return {"swagger": "2.0", "paths": copy["paths"], "definitions": copy["components"]["schemas"]}
