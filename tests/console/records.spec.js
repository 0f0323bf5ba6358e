import { readFile } from "node:fs/promises";
import { test as base, expect, expectAccessible } from "./support/fixtures.js";

const INT64_MAX = "9223372036854775807";
const MARKUP = '<img src="x" onerror="console.error(1)">';

const test = base.extend({
  topic: async ({ cluster, unique }, use) => {
    const topic = unique("records");
    const configs = { "max.message.bytes": "20000000", "message.timestamp.after.max.ms": INT64_MAX };
    await cluster.createTopic(topic, { partitions: 2, replicas: 1, configs });
    await use(topic);
  },
});

const values = (page) => page.getByRole("table", { name: "Records" }).locator("td:nth-child(5)");
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const textbox = (scope, name) => scope.getByRole("textbox", { name, exact: true });
const part = (page, name) => page.getByRole("group", { name, exact: true });
const inOrder = (records) => records.map((record) => ({ partition: 0, ...record }));

async function download(page, control) {
  const [file] = await Promise.all([page.waitForEvent("download"), control.click()]);
  return { name: file.suggestedFilename(), text: await readFile(await file.path(), "utf8") };
}

async function stored(cluster, topic) {
  const lines = await cluster.cli(["consume", topic, "--from-beginning", "-e", "--output", "json"]);
  return lines
    .trim()
    .split("\n")
    .map((line) => {
      const { key, key_base64, value, value_base64, headers } = JSON.parse(line);
      return { key, key_base64, value, value_base64, headers };
    });
}

test("records are paged newest first, searched and sought", async ({ page, cluster, open, topic }) => {
  const start = Math.floor(Date.now() / 60_000) * 60_000 - 120_000;
  const all = Array.from({ length: 60 }, (_, n) => `{"n":${n}}`);
  await cluster.produce(
    topic,
    all.map((value, n) => ({ key: `k${n}`, value, partition: n % 2, timestamp: start + n * 1000 })),
  );
  await open(`/topics/${topic}/records`);
  await expect(values(page)).toHaveText(all.slice(10).reverse());
  await button(page, "Next page").click();
  await expect(values(page)).toHaveText(all.slice(0, 10).reverse());

  for (const [mode, text, matches] of [
    ["Text", "K42", [42]],
    ["Regex", "^k[12]7$", [27, 17]],
    ["JSON field", "n > 57", [59, 58]],
    ["JSON field", "n >= 58 and n != '59' or n = 3", [58, 3]],
  ]) {
    await page.getByLabel("Search mode").selectOption(mode);
    await page.getByRole("searchbox").fill(text);
    await expect(values(page)).toHaveText(matches.map((n) => all[n]));
  }
  await open(`/topics/${topic}/records?mode=regex&search=(`);
  await expect(page.getByRole("alert")).toContainText("unclosed group");
  await open(`/topics/${topic}/records?mode=json&search=${encodeURIComponent("n => 5")}`);
  await expect(page.getByRole("alert")).toContainText("expected an operator");

  await open(`/topics/${topic}/records?time=${start + 57_000}`);
  await expect(values(page).first()).toHaveText(all[57]);
  await page.getByRole("button", { name: "Up to" }).click();
  await button(page, "Show records").click();
  await expect(values(page)).toHaveText(all.slice(57));
  await page.getByRole("button", { name: "From" }).click();
  await button(page, "Offset").click();
  await textbox(page, "Offset").fill("29");
  await button(page, "Show records").click();
  await expect(values(page)).toHaveText(all.slice(58));
});

test("a stopped search and a paused tail continue where they were", async ({ page, cluster, open, topic }) => {
  await cluster.produce(topic, inOrder([{ value: "a1" }, { value: "b" }, { value: "a2" }]));
  await open(`/topics/${topic}/records`);
  let isHeld = true;
  await page.route("**/records:search", async (route) => {
    const body = route.request().postDataJSON();
    if (!body.cursor || !isHeld) await route.fallback({ postData: { ...body, limit: isHeld ? 1 : body.limit } });
  });
  await page.getByRole("searchbox").fill("a");
  await expect(page.getByText("1 match so far")).toBeVisible();
  await button(page, "Stop").click();
  isHeld = false;
  await button(page, "Continue").click();
  await expect(values(page)).toHaveText(["a2", "a1"]);

  await button(page, "Live").click();
  await expect(page.getByText("Following new records")).toBeVisible();
  await cluster.produce(topic, ["b", "a3"]);
  await expect(values(page)).toHaveText(["a3", "a2", "a1"]);
  await button(page, "Pause").click();
  await cluster.produce(topic, ["a4"]);
  await button(page, "Continue").click();
  await expect(values(page)).toHaveText(["a4", "a3", "a2", "a1"]);

  await button(page, "Pause").click();
  await cluster.produce(topic, Array(3000).fill("a"));
  await button(page, "Continue").click();
  await expect(page.getByText("Skipped at least")).toBeVisible();
});

test("markup, invisible characters, binary and 64-bit numbers stay exact", async ({ page, cluster, open, topic }) => {
  const json = `{"id":${INT64_MAX},"id":[1.10,{}]}`;
  await cluster.produce(
    topic,
    inOrder([
      { key: MARKUP, value: json, headers: { [MARKUP]: MARKUP }, timestamp: INT64_MAX },
      { value_base64: "AP9B" },
      { value: "[1 2]" },
      { value: "a\u202eb\u0007" },
      { value: "" },
      { value: null },
    ]),
  );
  await open(`/topics/${topic}/records?order=oldest`);
  await expect(values(page)).toHaveText([json, "hex 00 ff 41", "[1 2]", "a\\u{202e}b\\x07", "empty", "null"]);
  await page.getByRole("cell", { name: INT64_MAX, exact: true }).click();
  await expect(part(page, "Key")).toContainText(MARKUP);
  await page.reload();
  await expect(part(page, "Headers").locator("dt, dd")).toHaveText([MARKUP, MARKUP]);
  const value = part(page, "Value").locator("pre");
  expect(await value.textContent()).toBe(`{\n  "id": ${INT64_MAX},\n  "id": [\n    1.10,\n    {}\n  ]\n}`);
  await expectAccessible(page);
  for (const text of ["0000 00 ff 41 ..A", "[1 2]"]) {
    await button(page, "Next record").click();
    await expect(value).toHaveText(text);
  }
  await open(`/topics/${topic}/records?record=0:${INT64_MAX}`);
  await expect(page.getByRole("dialog")).toContainText(`no record at offset ${INT64_MAX}`);
});

test("a 10 MB record is searched and saved whole, and shown in part", async ({ page, cluster, open, topic }) => {
  const value = `${"x".repeat(10_000_000)}needle`;
  await cluster.produce(topic, inOrder([{ value }, { value: "small" }]));
  await open(`/topics/${topic}/records?search=needle`);
  await values(page).click();
  await expect(part(page, "Value")).toContainText("Showing the first 64 KiB of 9.5 MiB");
  await expect(button(page, "Edit and resend")).toBeDisabled();
  expect((await download(page, page.getByRole("link", { name: "Download value" }))).text === value).toBe(true);
  await button(page, "Close").click();
  await button(page, "Export").click();
  const { text } = await download(page, button(page.getByRole("dialog"), "Export"));
  expect(JSON.parse(text).value === value).toBe(true);
});

test("a record is produced, and a resend changes only what was edited", async ({ page, cluster, open, topic }) => {
  const headers = [
    { name: "h", value_base64: "/wA=" },
    { name: "h", value: null },
    { name: "", value: "\ufeffa\r\n" },
  ];
  const original = { key: "k", value_base64: Buffer.alloc(70_000, "00ff0d", "hex").toString("base64"), headers };
  await cluster.produce(topic, inOrder([original]));
  await open(`/topics/${topic}/records?record=0:0`);
  await button(page, "Edit and resend").click();
  await textbox(page, "Key").fill("edited");
  await expectAccessible(page);
  await button(page, "Produce record").click();
  await expect(values(page)).toHaveCount(2);

  await button(page, "Produce").click();
  await page.getByRole("dialog").getByLabel("Partition").selectOption("0");
  await page.getByLabel("Value format").selectOption("Hex");
  await textbox(page, "Value").fill("68 6");
  await button(page, "Produce record").click();
  await expect(page.getByRole("dialog")).toContainText("Value is not valid hex");
  await textbox(page, "Value").fill("68 69");
  await button(page, "Produce record").click();
  await expect(values(page).first()).toHaveText("hi");
  const added = [
    { ...original, key: "edited" },
    { key: null, value: "hi", headers: [] },
  ];
  expect(await stored(cluster, topic)).toEqual([original, ...added]);
});

test("exports can be imported, hold no formulas, and say if partial", async ({ page, cluster, open, topic }) => {
  await cluster.produce(
    topic,
    inOrder([
      { key: "=1+1", value: ' @a;-b\n"+c"', timestamp: INT64_MAX },
      { key_base64: "/w==", value: null, headers: { h: "" } },
    ]),
  );
  await open(`/topics/${topic}/records?order=oldest`);
  const dialog = page.getByRole("dialog");
  await button(page, "Export").click();
  const lines = await download(page, button(dialog, "Export"));
  expect(lines).toEqual({ name: `${topic}.jsonl`, text: expect.stringContaining(`"timestamp":${INT64_MAX}`) });
  const before = await stored(cluster, topic);
  await cluster.cli(["produce", topic, "--input", "json"], lines.text);
  expect(await stored(cluster, topic)).toEqual([...before, ...before]);

  await button(page.getByRole("main"), "Export").click();
  await dialog.getByLabel("Format").selectOption("csv");
  await dialog.getByLabel("Maximum records").fill("1");
  await button(dialog, "Export").click();
  await expect(dialog).toContainText("The export is incomplete");
  const csv = await download(page, button(dialog, "Save partial export"));
  expect(csv.name).toBe(`${topic}-partial.csv`);
  expect(csv.text.split("\r\n")[1]).toBe(`"0","0","${INT64_MAX}","'=1+1","text","' @a;'-b\n'""+c""","text","[]"`);
});

test("an export of the newest records has the order of the log", async ({ page, cluster, open, topic }) => {
  // More than one page, with timestamps that fall.
  const now = Date.now();
  await cluster.produce(topic, inOrder(Array.from({ length: 1100 }, (_, n) => ({ value: "v", timestamp: now - n }))));
  await open(`/topics/${topic}/records`);
  await button(page, "Export").click();
  const { text } = await download(page, button(page.getByRole("dialog"), "Export"));
  const lines = text.trim().split("\n");
  expect(lines.map((line) => JSON.parse(line).offset)).toEqual([...Array(1100).keys()]);
});

test("a deletion removes only the records that it named", async ({ page, cluster, open, topic }) => {
  await cluster.produce(topic, inOrder([{ value: "a" }, { value: "b" }, { value: "c" }]));
  await open(`/topics/${topic}/records`);
  await button(page, "More record actions").click();
  await button(page, "Delete records").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Before offset").fill("2");
  await expect(dialog).toContainText("up to 2 records");
  await dialog.getByLabel("Before offset").fill("");
  await expect(dialog).toContainText("Partition 0: offsets 0 to 2");
  await expect(button(dialog, "Delete records")).toBeDisabled();
  await cluster.produce(topic, inOrder([{ value: "later" }]));
  await dialog.getByLabel("to confirm").fill(topic);
  await button(dialog, "Delete records").click();
  await expect(values(page)).toHaveText(["later"]);
});

test("an aborted record is shown only on request", async ({ page, cluster, open, topic }) => {
  await cluster.openTransaction(topic, topic);
  await cluster.produce(topic, inOrder([{ value: "plain" }]));
  await cluster.api("POST", `/admin/v1/transactions/${topic}/abort`, {});
  await open(`/topics/${topic}/records?order=live`);
  await expect(values(page)).toHaveText(["plain"]);
  await page.getByLabel("Include uncommitted").check();
  await expect(values(page)).toHaveText(["plain", topic]);
  await values(page).last().click();
  await expect(page.getByRole("dialog")).toContainText("Not committed");
});

test.describe("with a stopped broker", () => {
  test.use({ clusterKind: "private" });

  test("a partition without a leader is named, and read when it returns", async ({ page, cluster, open }) => {
    await cluster.api("POST", `${cluster.v3}/topics`, {
      topic_name: "split",
      replicas_assignments: { 0: [1], 1: [3] },
    });
    await cluster.produce(
      "split",
      ["here", "away"].map((value, partition) => ({ value, partition })),
    );
    await cluster.kill(3);
    await open("/topics/split/records");
    await expect(values(page)).toHaveText(["here"]);
    await expect(page.getByText("Partition 1: no leader")).toBeVisible();
    await button(page, "Export").click();
    await button(page.getByRole("dialog"), "Export").click();
    await expect(page.getByRole("dialog")).toContainText("Partition 1: no leader");
    await button(page, "Stop").click();
    expect((await download(page, button(page, "Save partial export"))).name).toBe("split-partial.jsonl");
    await cluster.up(3);
    await expect(values(page)).toHaveText(["here", "away"]);
    await expect(page.getByText("Records may be missing")).toBeHidden();
  });
});
