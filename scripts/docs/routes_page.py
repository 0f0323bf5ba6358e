"""Renders the reference of all HTTP routes from the OpenAPI document."""

import json
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from markup import code, inline, link, page, paragraph, sentences, table

Json = dict[str, Any]

INTRODUCTION = (
    "`make fix` generates this page from the OpenAPI document that every node serves at `/openapi.json`, and a check "
    "keeps it current. [The HTTP API](http.md) explains logins, paging, errors and limits."
)
OBJECTS_HEADING = "Objects"
METHODS = ("get", "post", "put", "patch", "delete")
# The parts of the page in their order, each with the prefixes of its paths. The first match counts.
PARTS = {
    "REST API": ("/v3/", "/topics"),
    "Administration": ("/admin/",),
    "Node": ("/health/", "/metrics", "/openapi.json"),
    "Schema registry": ("/",),
}


def render(document: Json) -> str:
    parts: dict[str, dict[str, list[str]]] = {part: defaultdict(list) for part in PARTS}
    for path, item in sorted(document["paths"].items()):
        part = next(part for part, prefixes in PARTS.items() if path.startswith(prefixes))
        for method in filter(item.__contains__, METHODS):
            # Half of all routes have the tag `admin`, so their paths divide them further.
            tag = path.split("/")[3] if part == "Administration" else item[method]["tags"][0]
            parts[part][tag] += route_section(method, path, item[method])

    index, sections = [], []
    for part, tags in parts.items():
        headings = {tag: f"{part}: {tag}" if len(tags) > 1 else part for tag in sorted(tags)}
        index.append([part, ", ".join(link(code(tag), heading) for tag, heading in headings.items())])
        for tag, heading in headings.items():
            sections += [f"## {heading}", *tags[tag]]
    conventions = (
        f"Bodies are JSON unless a route names another type, and their fields are under "
        f"{link(OBJECTS_HEADING, OBJECTS_HEADING)}. An error has a {object_link('Problem')} as its body, or in the "
        f"schema registry a {object_link('RegistryErrorBody')}."
    )
    blocks = ["# HTTP routes", paragraph(INTRODUCTION), table(["part", "routes"], index), paragraph(conventions)]
    blocks += [*sections, f"## {OBJECTS_HEADING}"]
    schemas = document["components"]["schemas"]
    for name, schema in sorted(schemas.items()):
        blocks += object_section(name, with_named_items(schema, schemas))
    return page(blocks)


def with_named_items(schema: Json, schemas: Json) -> Json:
    """utoipa copies the schema of a generic list's items. This puts a reference in place of the copy."""
    fields = dict(schema.get("properties", {}))
    for field_name, field in fields.items():
        if names := [name for name, named in schemas.items() if named == field.get("items")]:
            fields[field_name] = field | {"items": {"$ref": min(names)}}
    return schema | {"properties": fields} if fields else schema


def route_section(method: str, path: str, operation: Json) -> Iterator[str]:
    yield f"### {code(f'{method.upper()} {path}')}"
    yield paragraph(sentences(inline(operation.get(key, "")) for key in ("summary", "description")))
    rows = [
        field_row(parameter["name"], parameter["schema"] | parameter, parameter.get("required", False))
        for parameter in operation.get("parameters", [])
        if parameter["in"] != "path"
    ]
    yield table(["parameter", "type", "description"], rows)
    items = [f"- Body: {content(operation['requestBody'])}"] if "requestBody" in operation else []
    for status, response in sorted(operation["responses"].items()):
        if status != "default":
            items.append(f"- Response {status}: {content(response)}")
    yield "\n".join(items)


def content(message: Json) -> str:
    """Describes the body of a request or a response."""
    bodies = [
        type_name(body.get("schema", {})) if media_type == "application/json" else code(media_type)
        for media_type, body in sorted(message.get("content", {}).items())
    ]
    description = message.get("description", "")
    return sentences([" or ".join(bodies), "" if bodies and description == "Success" else inline(description)])


def object_section(name: str, schema: Json) -> Iterator[str]:
    yield f"### {name}"
    parts = schema.get("allOf", [schema])
    notes = [inline(schema.get("description", ""))]
    notes += [f"Includes the fields of {type_name(part)}" for part in parts if "$ref" in part]
    if "allOf" not in schema and schema.get("type") != "object":
        notes.append(f"Type: {type_name(schema)}")
    if schema.get("additionalProperties") is False:
        notes.append("An unknown field is an error")
    yield paragraph(sentences(notes))
    yield table(["field", "type", "description"], [row for part in parts for row in field_rows(part)])


def field_rows(schema: Json) -> Iterator[list[str]]:
    for name, field in sorted(schema.get("properties", {}).items()):
        yield field_row(name, field, name in schema.get("required", []))


def field_row(name: str, schema: Json, is_required: bool) -> list[str]:
    # utoipa describes an optional reference in one of its alternatives.
    descriptions = [each["description"] for each in [schema, *schema.get("oneOf", [])] if "description" in each]
    notes = [inline(description) for description in descriptions[:1]]
    if schema.get("default") not in (None, "", [], {}):
        notes.append(f"Default: {code(json.dumps(schema['default'], sort_keys=True))}")
    return [code(name), type_name(schema) + (", required" if is_required else ""), sentences(notes)]


def object_link(name: str) -> str:
    return link(name, name)


def type_name(schema: Json) -> str:
    return " or ".join(alternatives(schema))


def alternatives(schema: Json) -> list[str]:
    if "$ref" in schema:
        return [object_link(schema["$ref"].rpartition("/")[2])]
    if "enum" in schema:
        return [code(value if isinstance(value, str) else json.dumps(value)) for value in schema["enum"]]
    if "oneOf" in schema:
        names = [name for each in schema["oneOf"] for name in alternatives(each)]
        return sorted(names, key=lambda name: name == "null")
    if unknown := schema.keys() & {"allOf", "anyOf", "prefixItems", "properties"}:
        raise ValueError(f"a schema with {min(unknown)} needs a name of its own: {json.dumps(schema)}")
    kinds = schema.get("type", "any JSON")
    return [kind_name(kind, schema) for kind in ([kinds] if isinstance(kinds, str) else kinds)]


def kind_name(kind: str, schema: Json) -> str:
    if kind == "array":
        return f"array of {element_name(schema.get('items', {}))}"
    if kind == "object" and isinstance(schema.get("additionalProperties"), dict):
        return f"map of {element_name(schema['additionalProperties'])}"
    return str(schema.get("format", kind)) if kind == "integer" else kind


def element_name(schema: Json) -> str:
    return f"({type_name(schema)})" if len(alternatives(schema)) > 1 else type_name(schema)
