import { expect, expectAccessible, test } from "./support/fixtures.js";

const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const config = (page, section, name) =>
  page
    .getByRole("list", { name: section })
    .getByRole("listitem")
    .filter({ has: button(page, `Edit ${name}`) });

async function manage(page, action) {
  await button(page, "Manage").click();
  await button(page, action).click();
}

test("a topic is created, grown, replicated and deleted", async ({ page, cluster, open, unique }) => {
  const topic = unique("orders");
  const dialog = page.getByRole("dialog");
  await open("/topics");
  await button(page, "Create topic").click();
  await dialog.getByLabel("Name").fill("two words");
  await dialog.getByLabel("Partitions").fill("2");
  await dialog.getByLabel("Replication factor").fill("2");
  await dialog.getByLabel("Retention").fill("7");
  await button(dialog, "Create").click();
  await expect(dialog.getByRole("alert")).toContainText("needs a unit");
  await dialog.getByLabel("Retention").fill("1.5 h");
  await button(dialog, "Create").click();
  await expect(dialog.getByRole("alert")).toContainText("Topic name is invalid");
  await expectAccessible(page);
  await dialog.getByLabel("Name").fill(topic);
  await button(dialog, "Create").click();
  await expect(page.getByText("2 partitions · replication factor 2")).toBeVisible();
  expect((await cluster.api("GET", `${cluster.v3}/topics/${topic}/configs/retention.ms`)).value).toBe("5400000");

  await manage(page, "Add partitions");
  await button(dialog, "Add partitions").click();
  await expect(page.getByText("3 partitions · replication factor 2")).toBeVisible();

  await manage(page, "Move or change replicas");
  await dialog.getByLabel("Replication factor").fill("3");
  await button(dialog, "Preview").click();
  await expect(dialog).toContainText("It copies 3 replicas");
  expect((await cluster.api("GET", `${cluster.v3}/topics/${topic}`)).replication_factor).toBe(2);
  await button(dialog, "Start reassignment").click();
  await expect(page.getByRole("img", { name: /: (leader|in sync)$/ })).toHaveCount(9);

  await cluster.produce(topic, ["a", "b"]);
  await manage(page, "Delete topic");
  await expect(dialog).toContainText(/records.* in 3 partitions/);
  await expect(button(dialog, "Delete topic")).toBeDisabled();
  await dialog.getByLabel("to confirm").fill(topic);
  await button(dialog, "Delete topic").click();
  await expect(page.getByRole("heading", { name: "Topics", exact: true })).toBeVisible();
  await open(`/topics/${topic}`);
  await expect(page.getByRole("alert").filter({ hasText: "Not found" })).toBeVisible();
});

test("the list keeps its filter and order in the link", async ({ page, cluster, open, unique }) => {
  const prefix = unique("list");
  await cluster.createTopic(`${prefix}-a`);
  await cluster.createTopic(`${prefix}-b`);
  await cluster.produce(`${prefix}-b`, ["record"]);
  const names = page.getByRole("table", { name: "Topics" }).locator("td:first-child");
  await open("/topics");
  await page.getByLabel("Filter topics").fill(prefix.toUpperCase());
  await expect(page).toHaveURL(/search=/);
  await expect(names).toHaveText([`${prefix}-a`, `${prefix}-b`]);
  await button(page, "Size").click();
  await page.reload();
  await expect(names).toHaveText([`${prefix}-b`, `${prefix}-a`]);
});

for (const [action, menu] of [
  ["Delete topic", "Manage"],
  ["Delete records", "More record actions"],
]) {
  test(`${action} spares a re-created topic of the same name`, async ({ page, cluster, open, unique }) => {
    const topic = unique("recreated");
    const dialog = page.getByRole("dialog");
    await cluster.createTopic(topic);
    await cluster.produce(topic, [{ value: "old", partition: 0 }]);
    await open(`/topics/${topic}/records`);
    await button(page, menu).click();
    await button(page, action).click();
    await dialog.getByLabel("to confirm").fill(topic);

    await cluster.api("DELETE", `${cluster.v3}/topics/${topic}`);
    await cluster.createTopic(topic);
    await cluster.produce(topic, [{ value: "new", partition: 0 }]);
    await button(dialog, action).click();
    await expect(dialog.getByRole("alert")).toContainText("created again");
    await expect.poll(async () => (await cluster.api("GET", `/admin/v1/topics/${topic}`)).records).toBe(1);
  });
}

test("a config change or reset that deletes records asks first", async ({ page, cluster, open, unique }) => {
  const topic = unique("configs");
  const stored = async () => (await cluster.api("GET", `${cluster.v3}/topics/${topic}/configs/retention.ms`)).value;
  const warning = page.getByRole("dialog", { name: "This change can lose data" });
  async function save(value) {
    await page.getByRole("textbox", { name: "Value" }).fill(value);
    await button(page, "Save").click();
  }
  await cluster.createTopic(topic);
  await open(`/topics/${topic}/configs`);
  await button(page, "Edit retention.ms").click();
  await page.getByRole("textbox", { name: "Value" }).fill("6m");
  await expect(page.getByRole("dialog")).toContainText("Means 6 minutes.");
  await save("12 hours");
  await expect(warning).toContainText("deletes records older than 12 hours");
  await button(warning, "Cancel").click();
  await expect(warning).toBeHidden();
  expect(await stored()).toBe("604800000");

  await save("9223372036854775806");
  await expect(config(page, "Overrides", "retention.ms")).toContainText("9223372036854775806");

  await button(page, "Reset retention.ms").click();
  await button(page, "Reset").click();
  await expect(warning).toContainText("older than 7 d");
  await button(warning, "Change retention.ms").click();
  await expect(config(page, "Defaults", "retention.ms")).toContainText("604800000");

  await button(page, "Edit cleanup.policy").click();
  await page.getByRole("combobox", { name: "Value" }).selectOption("compact");
  await button(page, "Save").click();
  await expect(warning).toContainText("all but the latest record of each key");
});

test("the server explains a config's value and its loss", async ({ page, cluster, open, unique }) => {
  const topic = unique("compacted");
  const dialog = page.getByRole("dialog");
  const value = page.getByRole("textbox", { name: "Value" });
  await cluster.createTopic(topic, { configs: { "cleanup.policy": "compact" } });
  await open(`/topics/${topic}/configs`);
  await button(page, "Edit retention.ms").click();
  await value.fill("soon");
  await value.press("Enter");
  await expect(dialog.getByRole("alert")).toContainText("a duration such as 12h");
  // Retention does not apply to this topic, so nothing is lost.
  await value.fill("1 day ");
  await value.press("Enter");
  await expect(config(page, "Overrides", "retention.ms")).toContainText("86400000 (1 day)");

  await button(page, "Edit segment.bytes").click();
  await value.fill("1KiB");
  await value.press("Enter");
  await expect(dialog.getByRole("alert")).toContainText("must be at least 1048576 (1 MiB)");
  await value.fill("10M");
  await value.press("Enter");
  const warning = page.getByRole("dialog", { name: "This change can lose data" });
  await expect(warning).toContainText("beyond the newest 10 MiB");
  await page.keyboard.press("Enter");
  await page.keyboard.press("Escape");
  expect((await cluster.api("GET", `${cluster.v3}/topics/${topic}/configs/segment.bytes`)).is_default).toBe(true);
});

test("a protected topic is marked, and deleted only once that is lifted", async ({ page, cluster, open, unique }) => {
  const topic = unique("kept");
  const dialog = page.getByRole("dialog");
  const mark = page.getByText("Protected", { exact: true });
  await cluster.createTopic(topic);
  await open(`/topics/${topic}`);
  await expect(page.getByRole("main").getByRole("link", { name: "Clients" })).toHaveAttribute(
    "href",
    `#/clients?topic=${topic}`,
  );
  await manage(page, "Protect against deletion");
  await button(dialog, "Protect").press("Enter");
  await expect(mark).toBeVisible();
  await expect(cluster.api("DELETE", `${cluster.v3}/topics/${topic}`)).rejects.toThrow("protects the topic");

  await open(`/topics?search=${topic}`);
  await expect(mark).toBeVisible();
  await button(page, "Create topic").click();
  await dialog.getByLabel("Name").fill(topic);
  await button(dialog, "Create").click();
  await expect(dialog.getByRole("alert")).toHaveText(`Topic '${topic}' already exists.`);
  await button(dialog, "Cancel").click();

  await open(`/topics/${topic}`);
  await manage(page, "Delete topic");
  await expect(dialog).toContainText("It cannot be deleted now");
  await expect(dialog.getByRole("textbox")).toHaveCount(0);
  await button(dialog, "Lift protection").click();
  await expect(mark).toBeHidden();
  await manage(page, "Delete topic");
  await expect(dialog.getByLabel("to confirm")).toBeVisible();
});

test("_schemas and a read-only topic offer only what works", async ({ page, cluster, open, unique }) => {
  await cluster.registerSchema(unique("any"), "string");
  await open("/topics/_schemas/records");
  await expect(button(page, "Export")).toBeVisible();
  await button(page, "Manage").click();
  await expect(button(page, "Show events")).toBeVisible();
  for (const name of ["Add partitions", "Delete topic", "Produce", "More record actions"]) {
    await expect(button(page, name)).toHaveCount(0);
  }
  await open("/topics/_schemas/configs");
  await expect(button(page, "Edit min.insync.replicas")).toBeVisible();
  await expect(button(page, "Edit cleanup.policy")).toHaveCount(0);

  const topic = unique("frozen");
  await cluster.createTopic(topic, { configs: { "read.only": "true" } });
  await open(`/topics/${topic}/records`);
  await expect(page.getByText("Read-only", { exact: true })).toBeVisible();
  await expect(button(page, "Produce")).toBeDisabled();
});

test.describe("with narrow ACLs", () => {
  test.use({ clusterKind: "secured" });

  test("a user sees and is offered only what its ACLs allow", async ({ page, cluster, open, logIn, unique }) => {
    const prefix = unique("acl");
    const [read, write, secret] = ["read", "write", "secret"].map((name) => `${prefix}-${name}`);
    for (const topic of [read, write, secret]) {
      await cluster.createTopic(topic, { configs: { "deletion.protection.enable": "true" } });
      await cluster.produce(topic, [{ key: "k", value: `in ${topic}` }]);
    }
    await cluster.cli(["group", "reset", secret, read, "--to", "latest"]);
    await cluster.registerSchema(`${write}-value`, "string");
    const grants = [
      ["READ", "TOPIC", read],
      ["WRITE", "TOPIC", write],
      ["DELETE", "TOPIC", write],
    ];
    await logIn(await cluster.createUser(prefix, grants));
    const main = page.getByRole("main");

    await open("/topics");
    await expect(page.getByRole("table", { name: "Topics" }).locator("td:first-child")).toHaveText([read, write]);
    await expect(button(page, "Create topic")).toHaveCount(0);
    for (const link of [`/follow?key=k&topics=${prefix}-*`, `/topics/${read}/records`]) {
      await open(link);
      await expect(page.getByRole("table", { name: "Records" }).locator("tbody tr")).toHaveText([
        new RegExp(`in ${read}`),
      ]);
      await expect(main).not.toContainText(secret);
    }
    await expect(button(page, "Produce")).toBeDisabled();
    await expect(button(page, "Manage").or(button(page, "More record actions"))).toHaveCount(0);
    await expect(main.getByRole("link", { name: "Configs" })).toHaveCount(0);
    for (const tab of ["", "/consumers"]) {
      await open(`/topics/${read}${tab}`);
      await expect(page.getByRole("alert")).toHaveCount(0);
      await expect(main).not.toContainText(secret);
    }
    await open(`/topics/${secret}/records`);
    await expect(page.getByRole("alert")).toContainText("You do not have access");

    await open(`/topics/${write}/records`);
    await expect(main).toContainText("You cannot read these records");
    await button(page, "Produce").click();
    await page.getByRole("textbox", { name: "Value", exact: true }).fill('"text"');
    await button(page, "Produce record").click();
    await expect(page.getByText("Produced to partition 0 at offset 1")).toBeVisible();
    await manage(page, "Delete topic");
    await expect(page.getByRole("dialog")).toContainText("until a user with AlterConfigs on it lifts the protection");
    await expect(button(page, "Lift protection")).toHaveCount(0);
  });
});

test.describe("on a cluster of its own", () => {
  test.use({ clusterKind: "private" });

  test("a cluster-wide config is set and reset, and a rule states its unit", async ({ page, cluster, open }) => {
    const name = "compression.gzip.level";
    await open(`/brokers/configs?config=${name}`);
    await button(page, `Edit ${name}`).click();
    await page.getByRole("textbox", { name: "Value" }).fill("5");
    await button(page, "Save").click();
    await expect(config(page, "Overrides", name)).toContainText(/5\s+Default -1/);
    await button(page, `Reset ${name}`).click();
    await button(page, "Reset").click();
    await expect(config(page, "Defaults", name)).toBeVisible();

    await cluster.api("PUT", `${cluster.v3}/broker-configs/topic.rules.max.retention.ms`, { value: "30d" });
    await open("/topics");
    await button(page, "Create topic").click();
    await page.getByRole("dialog").getByLabel("Name").fill("long");
    await page.getByRole("dialog").getByLabel("Retention").fill("60 d");
    await button(page, "Create").click();
    await expect(page.getByRole("dialog").getByRole("alert")).toContainText("the limit is 30 days");
  });

  test("a partition without a leader is explained, and the others stay", async ({ page, cluster, open }) => {
    await cluster.api("POST", `${cluster.v3}/topics`, {
      topic_name: "single",
      replicas_assignments: { 0: [1], 1: [3] },
    });
    await cluster.createTopic("replicated");
    await cluster.produce("single", [{ value: "kept", partition: 0 }]);
    await cluster.kill(3);
    await open("/topics?unhealthy=true");
    await expect(page.getByRole("row", { name: /^single/ })).toContainText("1 of 2 offline");
    await expect(page.getByRole("row", { name: /^replicated/ })).toContainText("1 of 1 under-replicated");
    await open("/topics/single");
    await expect(
      page.getByRole("row", { name: /Healthy/ }).getByRole("link", { name: "1", exact: true }),
    ).toBeVisible();
    await page
      .getByRole("row", { name: /Offline/ })
      .getByRole("link", { name: /Why/ })
      .click();
    await expect(page.getByRole("dialog")).toContainText(/broker 3/i);
  });
});
