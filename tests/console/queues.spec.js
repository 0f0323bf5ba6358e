import { expect, expectAccessible, test } from "./support/fixtures.js";

const button = (page, name) => page.getByRole("button", { name, exact: true });

/** Locks the next record. */
async function receive(cluster, queue) {
  const request = { max_records: 1, lock_ms: 60_000, wait_ms: 1000, consumer: "worker-1" };
  let records;
  await expect(async () => {
    ({ records } = await cluster.api("POST", `${cluster.v3}/share-groups/${queue}/receive`, request));
    expect(records).toHaveLength(1);
  }).toPass();
  return records[0];
}

/** Creates a queue in which every record is a dead letter. */
async function withDeadLetters(cluster, queue, values) {
  const path = `${cluster.v3}/share-groups/${queue}`;
  await cluster.cli(["queue", "create", queue, "--partitions", "1"]);
  await cluster.produce(queue, values);
  for (const _ of values) {
    const { receipt } = await receive(cluster, queue);
    await cluster.api("POST", `${path}/acknowledge`, { acknowledgements: [{ receipt, action: "reject" }] });
  }
  await expect(async () => expect((await cluster.api("GET", path)).total_lag).toBe(0)).toPass();
}

test("waiting and locked records are listed across partitions and pages", async ({ page, cluster, open, unique }) => {
  const queue = unique("jobs");
  await cluster.cli(["queue", "create", queue, "--partitions", "2"]);
  await cluster.produce(
    queue,
    Array.from({ length: 60 }, (_, n) => ({ value: `<b>job ${n}</b>`, partition: n % 2 })),
  );
  await open(`/groups/${queue}`);
  await expect(page.locator("dt:text-is('Waiting') + dd")).toHaveText("60");
  await page.getByRole("link", { name: "Records", exact: true }).click();
  const rows = page.getByRole("table", { name: "Unfinished records" }).locator("tbody tr");
  await expect(rows).toHaveCount(50);
  await page.getByRole("link", { name: "Next page" }).click();
  await expect(rows).toHaveCount(10);
  await rows.first().getByRole("link").click();
  await expect(page.getByRole("group", { name: "Value" })).toContainText("<b>job 41</b>");

  await receive(cluster, queue);
  await page.getByLabel("State").selectOption("Locked");
  await expect(rows).toHaveText([/by worker-1/]);
});

test("dead letters are redriven, and the queue is deleted", async ({ page, cluster, open, unique }) => {
  const queue = unique("failing");
  await withDeadLetters(cluster, queue, ["poison"]);
  await open(`/queues?search=${queue}`);
  await page.getByRole("link", { name: queue }).first().click();
  await page.locator("dt:text-is('Dead letters') + dd").getByRole("link", { name: "1" }).click();
  await expect(page.getByRole("table", { name: "Dead letters" })).toContainText("poison");
  await button(page, "Redrive all").click();
  await button(page, "Redrive").click();
  await expect(page.getByText("No dead letters")).toBeVisible();
  expect((await receive(cluster, queue)).value.data).toBe("poison");

  await button(page, "More actions").click();
  await button(page, "Delete queue").click();
  await expect(page.getByRole("dialog")).toContainText(`Topic dlq.${queue} is deleted with all records`);
  await page.getByLabel(`Type ${queue} to confirm`).fill(queue);
  await button(page.getByRole("dialog"), "Delete queue").click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Queues");
  await expect(cluster.api("GET", `/admin/v1/groups/${queue}`)).rejects.toThrow("404");
  await expect(cluster.api("GET", `${cluster.v3}/topics/${queue}`)).rejects.toThrow("404");
});

test("a queue is created, purged, and deleted without its shared topic", async ({ page, cluster, open, unique }) => {
  const queue = unique("mail");
  const dialog = page.getByRole("dialog");
  await open("/queues");
  await button(page, "Create queue").click();
  await dialog.getByLabel("Name").fill(queue);
  await dialog.getByLabel("Lock").fill("13 h");
  await button(dialog, "Create").click();
  await expect(dialog.getByRole("alert")).toContainText("share.record.lock.duration.ms");
  await expectAccessible(page);
  await dialog.getByLabel("Lock").fill("5 min");
  await button(dialog, "Create").click();
  await expect(page.getByText("to redrive")).toBeVisible();
  const lock = await cluster.api("GET", `${cluster.v3}/groups/${queue}/configs/share.record.lock.duration.ms`);
  expect(lock.value).toBe("300000");

  await cluster.produce(queue, ["a", "b"]);
  await button(page, "More actions").click();
  await button(page, "Purge queue").click();
  await expect(dialog).toContainText("2 unfinished records");
  await button(dialog, "Purge queue").click();
  await expect(page.getByText("2 records purged")).toBeVisible();

  const other = unique("audit");
  await cluster.cli(["queue", "create", other, "--topic", queue]);
  await button(page, "More actions").click();
  await button(page, "Delete queue").click();
  await expect(dialog).toContainText(`Topic ${queue} stays: group ${other} uses it`);
  await dialog.getByLabel(`Type ${queue} to confirm`).fill(queue);
  await button(dialog, "Delete queue").click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Queues");
  expect((await cluster.api("GET", `${cluster.v3}/share-groups/${other}`)).total_lag).toBe(2);
});

test("a redrive skips only deleted records, and only on request", async ({ page, cluster, open, unique }) => {
  const queue = unique("expired");
  await withDeadLetters(cluster, queue, ["deleted", "deleted too", "kept"]);
  const partitions = [{ partition_id: 0, before_offset: 2 }];
  await cluster.api("POST", `${cluster.v3}/topics/${queue}/records:delete`, { partitions });
  await open(`/queues/${queue}/dead-letters`);
  await button(page, "Redrive all").click();
  await button(page, "Redrive").click();
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText(`${queue}-0@0 is no longer`);
  // Someone else skips the second record just before this page does.
  let skips = 0;
  await page.route("**/redrive", async (route) => {
    if (route.request().postDataJSON().skip && ++skips === 2) {
      await cluster.api("POST", `${cluster.v3}/share-groups/${queue}/redrive`, { skip: true, max_records: 1 });
    }
    await route.fallback();
  });
  await page.getByLabel("Skip deleted records").check();
  await button(page, "Redrive").click();
  await expect(page.getByText("No dead letters")).toBeVisible();
  expect((await receive(cluster, queue)).value.data).toBe("kept");
  expect(skips).toBe(2);
});

test.describe("on a secured cluster", () => {
  test.use({ clusterKind: "secured" });

  test("a user with only Delete removes a queue's state", async ({ page, cluster, open, logIn, unique }) => {
    const queue = unique("retired");
    const dialog = page.getByRole("dialog");
    const lock = "share.record.lock.duration.ms";
    await cluster.api("PUT", `${cluster.v3}/share-groups/${queue}`, { configs: { [lock]: "45000" } });
    await logIn(await cluster.createUser(unique("janitor"), [["DELETE", "GROUP", queue]]));
    await open(`/queues/${queue}`);
    await button(page, "More actions").click();
    await expect(page.locator(":popover-open").getByRole("button")).toHaveText(["Delete queue"]);
    await button(page, "Delete queue").click();
    await expect(dialog).toContainText("Its topics and configs stay");
    await button(dialog, "Delete queue").click();
    await expect(page.getByRole("heading", { level: 1 })).toHaveText("Queues");
    await expect(cluster.api("GET", `/admin/v1/groups/${queue}`)).rejects.toThrow("404");
    expect((await cluster.api("GET", `${cluster.v3}/topics/${queue}`)).topic_name).toBe(queue);
    expect((await cluster.api("GET", `${cluster.v3}/groups/${queue}/configs/${lock}`)).value).toBe("45000");
  });
});
