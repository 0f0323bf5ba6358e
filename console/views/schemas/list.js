// The subjects that the user may read. The server searches, sorts and pages them.

import { api } from "../../lib/api.js";
import * as format from "../../lib/format.js";
import { html, nothing } from "../../lib/html.js";
import { href } from "../../lib/router.js";
import { badge, button, checkbox, empty, listState, pageHeader, select, show, table } from "../../lib/ui.js";
import { registryState, TYPES, typeName } from "./parts.js";
import { registerSchema } from "./register.js";

/** @type {import("../../lib/ui.js").Column<import("../../lib/api.js").Schema<"SubjectSummary">>[]} */
const COLUMNS = [
  {
    label: "Subject",
    sort: "subject",
    cell: ({ subject, deleted }) =>
      html`<span class="row"><a href=${href(["schemas", subject])}>${subject}</a>
        ${deleted ? badge("Deleted") : nothing}</span>`,
  },
  { label: "Type", sort: "type", cell: (row) => typeName(row.schema_type) },
  { label: "Compatibility", wide: true, cell: (row) => format.words(row.compatibility) },
  { label: "Versions", sort: "versions", numeric: true, cell: (row) => format.integer(row.versions) },
  { label: "Latest id", sort: "id", numeric: true, wide: true, cell: (row) => row.latest_id },
];

/** @type {import("../../lib/page.js").View} */
export default function subjectList(page) {
  const registry = registryState(page);
  const list = listState(page, { sort: "subject" });
  const query = () => ({ ...list.query(), type: page.query("type"), deleted: Boolean(page.query("deleted")) });
  const found = page.load((signal) => api.get("/admin/v1/schemas/subjects", { query: query(), signal }), {
    key: query,
    every: 15_000,
  });
  const text = "Serializers register schemas with this node's address as schema.registry.url.";
  const none = empty({ title: "No subjects", icon: "schema", text });
  const onClick = () => registerSchema(page.signal, registry.denied);

  return () => html`
    ${pageHeader({
      title: "Schemas",
      actions: button({ label: "Register schema", icon: "plus", kind: "primary", denied: registry.denied(), onClick }),
    })}
    ${registry.notices()}
    <div class="toolbar">
      ${list.search("Filter subjects")}
      ${select({
        label: "Type",
        value: page.query("type"),
        options: [["", "All types"], ...Object.entries(TYPES)],
        onChange: (type) => page.setQuery({ type, page: null }),
      })}
      ${checkbox({
        label: "Show deleted",
        checked: query().deleted,
        onChange: (deleted) => page.setQuery({ deleted, page: null }),
      })}
    </div>
    ${show(found, ({ subjects, total }) => [
      table({ label: "Subjects", list, columns: COLUMNS, rows: subjects, key: (row) => row.subject, empty: none }),
      list.pager(total),
    ])}`;
}
