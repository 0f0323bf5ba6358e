// Tables, and the search, order and page of a list, which live in the link.

import * as format from "../format.js";
import { html, nothing, repeat } from "../html.js";
import { button, searchBox } from "./controls.js";
import { icon } from "./icons.js";
import { empty } from "./states.js";

/** @import { Content } from "../ui.js" */
/** @typedef {"asc" | "desc"} Order */
/** @typedef {string | number | bigint | boolean | null | undefined} SortKey */
/** @typedef {ReturnType<typeof listState>} ListState */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => Content} cell
 * @property {string} [sort] The field that a click on the heading sorts by.
 * @property {boolean} [numeric] Aligns right, and sorts the largest first.
 * @property {boolean} [wide] Hides the column on a narrow screen.
 * @property {boolean} [actions] Holds buttons, under a label for screen readers only.
 */

/**
 * @template Row
 * @param {object} options
 * @param {string} options.label
 * @param {readonly Row[]} options.rows
 * @param {(row: Row, index: number) => unknown} options.key Keeps the focus on a row that moves.
 * @param {Column<Row>[]} options.columns
 * @param {Content} [options.empty] Shown for no rows, unless a search is the reason.
 * @param {(row: Row) => Content} [options.detail] A full-width row below its row.
 * @param {ListState} [options.list]
 */
export function table({ label, rows, key, columns, empty: placeholder = "Nothing to show", detail, list }) {
  const search = list?.query().search;
  if (rows.length === 0) {
    if (search) return empty({ title: "No matches", text: `Nothing here contains “${search}”.` });
    return typeof placeholder === "string" ? empty({ title: placeholder, icon: "info" }) : placeholder;
  }
  /** @param {Row} row */
  function drawRow(row) {
    const more = detail?.(row);
    return html`<tr>${columns.map((column) => html`<td class=${classesOf(column)}>${column.cell(row)}</td>`)}</tr>
      ${more && more !== nothing ? html`<tr class="detail"><td colspan=${columns.length}>${more}</td></tr>` : nothing}`;
  }
  // The frame takes the focus so that the arrow keys can scroll a wide table.
  return html`<div class="table" tabindex="0">
    <table aria-label=${label}>
      <thead><tr>${columns.map((column) => heading(column, list))}</tr></thead>
      <tbody>${repeat(rows, key, drawRow)}</tbody>
    </table>
  </div>`;
}

/** @param {Column<never>} column */
function classesOf({ numeric, wide, actions }) {
  return [numeric && "numeric", wide && "wide-only", actions && "actions"].filter(Boolean).join(" ");
}

/**
 * @param {Column<never>} column
 * @param {ListState} [list]
 */
function heading(column, list) {
  const { label, sort, numeric, actions } = column;
  if (!list || !sort) {
    return html`<th scope="col" class=${classesOf(column)}><span class=${actions ? "sr-only" : ""}>${label}</span></th>`;
  }
  const order = list.query().sort === sort ? list.query().order : undefined;
  const next = (order ? order === "asc" : numeric) ? "desc" : "asc";
  return html`<th scope="col" class=${classesOf(column)} aria-sort=${order ? `${order}ending` : nothing}>
    <button type="button" @click=${() => list.sortBy(sort, next)}>
      ${label}${icon((order ?? next) === "asc" ? "up" : "down")}
    </button>
  </th>`;
}

/**
 * @param {Pick<import("../page.js").Page, "query" | "setQuery">} page
 * @param {{ sort?: string, order?: Order, limit?: number }} [defaults]
 */
export function listState(page, { sort = "", order = "asc", limit = 50 } = {}) {
  const number = () => (/^[1-9]\d{0,6}$/.test(page.query("page")) ? Number(page.query("page")) : 1);
  const turnTo = (/** @type {number} */ target) => page.setQuery({ page: target > 1 && target });

  /**
   * The parameters of a list route.
   * @returns {{ search: string, sort: string, order: Order, offset: number, limit: number }}
   */
  const query = () => ({
    search: page.query("search"),
    sort: page.query("sort") || sort,
    order: (page.query("order") || order) === "desc" ? "desc" : "asc",
    offset: (number() - 1) * limit,
    limit,
  });

  return {
    query,

    /** @type {(sort: string, order: Order) => void} */
    sortBy: (sort, order) => page.setQuery({ sort, order, page: null }),

    /** @param {string} label */
    search: (label) =>
      searchBox({
        label,
        value: query().search,
        onInput: (text) => page.setQuery({ search: text.trim(), page: null }),
      }),

    /** @param {number | bigint} total The matching rows of all pages. */
    pager(total) {
      const last = Math.max(Math.ceil(Number(total) / limit), 1);
      if (number() > last) turnTo(last);
      if (last === 1) return nothing;
      const { offset } = query();
      const range = [offset + 1, Math.min(offset + limit, Number(total))].map(format.integer).join("–");
      /** @type {(label: string, icon: "left" | "right", target: number) => Content} */
      const turn = (label, icon, target) =>
        button({ label, icon, iconOnly: true, disabled: target < 1 || target > last, onClick: () => turnTo(target) });
      return html`<div class="pager">
        <span>${range} of ${format.integer(total)}</span>
        ${turn("Previous page", "left", number() - 1)} ${turn("Next page", "right", number() + 1)}
      </div>`;
    },

    /**
     * Filters, sorts and pages a complete list in the browser, as the server does.
     * @template Row
     * @param {readonly Row[]} all
     * @param {{ text?: (row: Row) => string, sort?: Record<string, (row: Row) => SortKey> }}
     * [fields]
     */
    apply(all, { text, sort: keys = {} } = {}) {
      const { search, sort, order, offset } = query();
      const rows = all.filter((row) => !text || text(row).toLowerCase().includes(search.toLowerCase()));
      const key = Object.hasOwn(keys, sort) && keys[sort];
      if (key) rows.sort((a, b) => compare(order, key(a), key(b)));
      return { rows: rows.slice(offset, offset + limit), total: rows.length };
    },
  };
}

/**
 * Unknown values sort last in both orders.
 * @param {Order} order
 * @param {SortKey} a
 * @param {SortKey} b
 */
function compare(order, a = null, b = null) {
  if (a === null || b === null) return Number(a === null) - Number(b === null);
  return (Number(a > b) - Number(a < b)) * (order === "asc" ? 1 : -1);
}
