import { readFile } from "node:fs/promises";
import { expect, expectAccessible, SLOW_FAILOVER, test } from "./support/fixtures.js";

const INT64_MAX = "9223372036854775807";

const order = (...more) => ({ type: "record", name: "Order", fields: [{ name: "total", type: "long" }, ...more] });
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const textbox = (scope, name) => scope.getByRole("textbox", { name, exact: true });

test("a version is tested, registered, compared and deleted", async ({ page, cluster, open, unique }) => {
  const subject = unique("a/b");
  await cluster.registerSchema(subject, order());
  await open(`/schemas?search=${subject}`);
  await page.getByRole("link", { name: subject }).click();
  await expect(page.locator("pre")).toContainText('"name": "total"');

  const dialog = page.getByRole("dialog");
  await button(page, "Test or register").click();
  await textbox(dialog, "Schema").fill(JSON.stringify(order({ name: "city", type: "string" })));
  await button(dialog, "Test compatibility").click();
  await expect(dialog.getByRole("status")).toContainText(/Not compatible.*city/s);
  await button(dialog, "Register").click();
  await expect(dialog.getByRole("alert")).toContainText("city");
  await button(dialog, "Test compatibility").click();
  await expect(dialog.getByRole("status")).toBeInViewport();
  await expect(dialog.getByRole("alert")).toHaveText("");
  await expectAccessible(page);
  await textbox(dialog, "Schema").fill(JSON.stringify(order({ name: "city", type: "string", default: "" })));
  await expect(dialog.getByRole("status")).toBeEmpty();
  await button(dialog, "Register").click();
  await expect(page.getByRole("heading", { name: "Version 2" })).toBeVisible();
  await page.getByLabel("Compare with").selectOption("1");
  await expect(page.locator('[data-change="added"]', { hasText: "city" })).toBeVisible();

  await button(page, "Set compatibility").click();
  await dialog.getByLabel("Level").selectOption("FULL_TRANSITIVE");
  await button(dialog, "Save").click();
  await expect(page.locator(".facts")).toContainText("Full transitive");
  await button(page, "Set compatibility").click();
  await dialog.getByLabel("Level").selectOption("Registry default (Backward)");
  await button(dialog, "Save").click();
  await expect(page.locator(".facts")).toContainText("Backward (registry default)");

  await button(page, "More subject actions").click();
  await button(page, "Delete subject").click();
  await button(dialog, "Delete").click();
  await expect(page).toHaveURL(/#\/schemas$/);
  await open(`/schemas?search=${subject}&deleted=true`);
  await page.getByRole("link", { name: subject }).click();
  await button(page, "More subject actions").click();
  await button(page, "Delete subject permanently").click();
  await dialog.getByRole("textbox").fill(subject);
  await button(dialog, "Delete permanently").click();
  await expect.poll(() => cluster.api("GET", "/subjects?deleted=true")).not.toContain(subject);
});

test("the default level replaces only a subject's level", async ({ cluster, unique }) => {
  const path = `/config/${unique("lenient")}`;
  await cluster.api("PUT", path, { compatibility: "NONE", compatibilityPolicy: "LENIENT" });
  await cluster.api("PUT", path, { compatibility: "DEFAULT" });
  expect(await cluster.api("GET", path)).toEqual({ compatibilityLevel: "BACKWARD", compatibilityPolicy: "LENIENT" });
});

test("an existing subject, an old text and an invalid default are named", async ({ page, cluster, open, unique }) => {
  const subject = unique("orders");
  const dialog = page.getByRole("dialog");
  const city = (value) => order({ name: "city", type: "string", default: value });
  await open("/schemas");
  await button(page, "Register schema").click();
  await textbox(page, "Subject").fill(`${subject} `);
  await textbox(page, "Schema").fill(JSON.stringify(city(null)));
  await button(dialog, "Test compatibility").click();
  await expect(dialog.getByRole("status")).toContainText("the default is not a usable string");
  await button(dialog, "Register").click();
  await expect(dialog.getByRole("alert")).toContainText("the default is not a usable string");
  const command = cluster.cli(["schema", "register", subject, "-", "--type", "avro"], JSON.stringify(city(null)));
  await expect(command).rejects.toThrow("the default is not a usable string");

  // A connector's serializer still registers such a schema.
  await cluster.registerSchema(subject, city(null));
  await cluster.registerSchema(subject, city(""));
  await button(dialog, "Register").click();
  await expect(dialog.getByRole("alert")).toContainText("already exists, and its latest version is 2");
  await button(dialog, "Add a version").click();
  await expect(dialog.getByRole("alert")).toContainText("already version 1; the latest is 2");
  expect(await cluster.api("GET", `/subjects/${subject}/versions`)).toEqual([1, 2]);
});

test("a new subject links to its references", async ({ page, cluster, open, unique }) => {
  const used = unique("order");
  await cluster.registerSchema(used, order());
  await open("/schemas");
  await button(page, "Register schema").click();
  await textbox(page, "Subject").fill(unique("orders"));
  await textbox(page, "Schema").fill('{"type":"array","items":"Order"}');
  await button(page, "Add reference").click();
  await textbox(page, "Reference name").fill("Order");
  await textbox(page, "Referenced subject").fill(used);
  await button(page, "Register").click();
  await page.getByRole("table", { name: "References" }).getByRole("link").click();
  await expect(page.getByRole("heading", { name: used })).toBeVisible();
});

test("an alias names its target, and redirects no change", async ({ page, cluster, open, unique }) => {
  const subject = unique("scratch");
  const target = unique("orders");
  for (const name of [subject, target]) await cluster.registerSchema(name, order());
  const dialog = page.getByRole("dialog");
  await open(`/schemas/${subject}`);
  await button(page, "More subject actions").click();
  await button(page, "Delete subject").click();
  await expect(dialog).toContainText("will no longer find 1 version");
  await cluster.api("PUT", `/config/${subject}`, { alias: target });
  await button(dialog, "Delete").click();
  await expect(dialog.getByRole("alert")).toContainText(target);

  await button(dialog, "Cancel").click();
  await open("/schemas");
  await button(page, "Register schema").click();
  await textbox(page, "Subject").fill(subject);
  await textbox(page, "Schema").fill(JSON.stringify(order({ name: "city", type: "string", default: "" })));
  await button(dialog, "Register").click();
  await button(dialog, "Add a version").click();
  await expect(dialog.getByRole("alert")).toContainText(target);

  await button(dialog, "Cancel").click();
  await open(`/schemas/${subject}`);
  await expect(page.locator(".notice").getByRole("link", { name: target })).toBeVisible();
  await expect(button(page, "More subject actions")).toHaveCount(0);
  await expectAccessible(page);
  await button(page, "Remove alias").click();
  await button(dialog, "Remove").click();
  await expect(page).toHaveURL(/#\/schemas$/);
  for (const name of [subject, target]) {
    expect(await cluster.api("GET", `/subjects/${name}/versions/1`)).toMatchObject({ subject: name });
  }
});

test("records are produced, read, searched and exported as JSON", async ({ page, cluster, open, unique }) => {
  const topic = unique("orders");
  await cluster.createTopic(topic);
  await cluster.registerSchema(`${topic}-value`, order());
  await cluster.produce(topic, [{ value_base64: "AH////8C" }]);
  const values = page.getByRole("table", { name: "Records" }).locator("td:nth-child(5)");
  const value = page.getByRole("group", { name: "Value", exact: true });

  await open(`/topics/${topic}/records`);
  await button(page, "Produce").click();
  const tick = page.getByLabel("Encode the value with a schema");
  await expect(tick).toBeChecked();
  await expect(page.getByRole("dialog")).toContainText(`have the schema ${topic}-value (Avro, version 1)`);
  await tick.uncheck();
  await expect(page.getByRole("dialog")).toContainText("This value is sent as typed");
  await tick.check();
  await expect(textbox(page, "Value subject")).toHaveValue(`${topic}-value`);
  await textbox(page, "Value").fill('{"total": []}');
  await button(page, "Produce record").click();
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("total");
  await textbox(page, "Value").fill(`{"total": ${INT64_MAX}}`);
  await button(page, "Produce record").click();
  await expect(values).toHaveText([`{"total":${INT64_MAX}}`, /not decoded/]);

  await open(`/topics/${topic}/records?record=0:0`);
  await expect(value).toContainText("schema 2147483647 is not registered");
  await open(`/topics/${topic}/records?record=0:1`);
  await expect(value.getByRole("link", { name: `${topic}-value, version 1` })).toBeVisible();
  await expectAccessible(page);
  await button(value, "Hex").click();
  await expect(value).toContainText("fe ff ff");
  await button(page, "Edit and resend").click();
  await expect(textbox(page, "Value")).toHaveValue(`{\n  "total": ${INT64_MAX}\n}`);
  await textbox(page, "Value").fill('{"total": 7}');
  await button(page, "Produce record").click();
  await expect(values.first()).toHaveText('{"total":7}');

  await open(`/topics/${topic}/records?mode=json&search=total>7`);
  await expect(values).toHaveCount(1);
  await button(page, "Export").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Format").selectOption("decoded.jsonl");
  const [file] = await Promise.all([page.waitForEvent("download"), button(dialog, "Export").click()]);
  expect(await readFile(await file.path(), "utf8")).toContain(`"value_decoded":{"total":${INT64_MAX}}`);

  await cluster.produce(topic, ['{"total":7}']);
  await open(`/topics/${topic}/records?record=0:3`);
  await expect(value).toContainText("no schema");
  await button(page, "Close").click();
  await expect(values.first()).toHaveAccessibleName('{"total":7}');
  await expect(values.nth(1)).toHaveAccessibleName(/^Avro ?{"total":7}$/);
});

test("a queue shows decoded records", async ({ page, cluster, open, unique }) => {
  const queue = unique("jobs");
  await cluster.api("PUT", `${cluster.v3}/share-groups/${queue}`, {});
  const schema_id = await cluster.registerSchema(`${queue}-value`, order());
  await cluster.api("POST", `${cluster.v3}/topics/${queue}/records`, { value: { schema_id, data: { total: 5 } } });
  await open(`/queues/${queue}/records`);
  await expect(page.locator(".queue-value")).toHaveText('{"total":5}');
});

test.describe(() => {
  test.use({ clusterKind: "private", clusterSettings: SLOW_FAILOVER });

  test("the topic of another registry is read-only", async ({ page, cluster, open }) => {
    await cluster.createTopic("_schemas", { configs: { "cleanup.policy": "compact" } });
    await open("/schemas");
    await expect(page.getByText("rookery schema adopt")).toBeVisible();
    await expect(button(page, "Register schema")).toBeDisabled();
  });
});
