// Translates /openapi.json into TypeScript declarations, laid out like openapi-typescript's.
// That package needs the compiler API of TypeScript 5, which TypeScript 7 does not have.

export const TYPES_FILE = new URL("../../../console/types/api.d.ts", import.meta.url);

/** An object type from `[name, type, isRequired]` entries, on one line if it is short. */
function object(entries) {
  const fields = entries.map(([name, type, isRequired = true]) => {
    return `${/^\w+$/.test(name) ? name : JSON.stringify(name)}${isRequired ? "" : "?"}: ${type}`;
  });
  const line = `{ ${fields.join("; ")} }`;
  if (line.length <= 90 && !line.includes("\n")) return line;
  return `{\n${fields.join(";\n").replace(/^/gm, "  ")};\n}`;
}

function mapped(map, typeOf) {
  return object(Object.entries(map).map(([name, value]) => [name, typeOf(value)]));
}

function schemaType(schema = {}) {
  const alternatives = schema.oneOf ?? schema.anyOf;
  if (schema.$ref) return `Schemas["${schema.$ref.split("/").at(-1)}"]`;
  if (schema.enum) return schema.enum.map((value) => JSON.stringify(value)).join(" | ");
  if (alternatives) return alternatives.map(schemaType).join(" | ");
  if (schema.allOf) return schema.allOf.map((part) => `(${schemaType(part)})`).join(" & ");
  if (Array.isArray(schema.type)) return schema.type.map((type) => schemaType({ ...schema, type })).join(" | ");
  switch (schema.type) {
    case "integer":
      return schema.format === "int64" ? "Int64" : "number";
    case "array":
      if (schema.prefixItems) return `[${schema.prefixItems.map(schemaType).join(", ")}]`;
      return `Array<${schemaType(schema.items)}>`;
    case "object": {
      const { properties, required = [], additionalProperties: others } = schema;
      if (!properties) return `Record<string, ${others === false ? "never" : schemaType(others)}>`;
      return object(Object.entries(properties).map(([key, value]) => [key, schemaType(value), required.includes(key)]));
    }
    default:
      return schema.type ?? "unknown";
  }
}

function bodyType({ content }) {
  return object([["content", content ? mapped(content, ({ schema }) => schemaType(schema)) : "never", !!content]]);
}

function operationType({ parameters = [], requestBody, responses }, common) {
  const all = [...new Map([...common, ...parameters].map((one) => [`${one.in} ${one.name}`, one])).values()];
  const places = ["path", "query"].map((place) => {
    const found = all.filter((parameter) => parameter.in === place);
    const fields = found.map(({ name, schema, required }) => [name, schemaType(schema), !!required]);
    return [place, found.length ? object(fields) : "never", found.some(({ required }) => required)];
  });
  const { default: _problem, ...byStatus } = responses;
  return object([
    ["parameters", object(places)],
    ["requestBody", requestBody ? bodyType(requestBody) : "never", !!requestBody?.required],
    ["responses", mapped(byStatus, bodyType)],
  ]);
}

function pathType({ parameters = [], ...operations }) {
  return mapped(operations, (operation) => operationType(operation, parameters));
}

export function apiTypes(document) {
  // TypeScript would take a missing schema for `any`, because it does not check declaration files.
  for (const [, name] of JSON.stringify(document).matchAll(/"#\/components\/schemas\/([^"]+)"/g)) {
    if (!(name in document.components.schemas)) throw new Error(`/openapi.json lacks the schema ${name}`);
  }
  return `// Generated from /openapi.json by \`scripts/console types\`. Do not edit.

/** A number, or a bigint where a number would lose precision. */
export type Int64 = number | bigint;

export interface paths ${mapped(document.paths, pathType)}

export interface components { schemas: Schemas }

interface Schemas ${mapped(document.components.schemas, schemaType)}
`;
}
