import { expect, expectAccessible, test } from "./support/fixtures.js";
import { finish, receive, withDeadLetters } from "./support/queues.js";

const button = (page, name) => page.getByRole("button", { name, exact: true });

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
  await button(page, "Redrive…").click();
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
  await expect(dialog.getByRole("paragraph")).toHaveText(/2 unfinished records.*\.$/);
  await expect(dialog.getByRole("listitem")).toHaveText(/^dead letters stay/);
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
  await button(page, "Redrive…").click();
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
  await expect(page.getByText("1 record redriven, 1 deleted record skipped")).toBeVisible();
});

test("a name in use is refused, also by requests that race", async ({ page, cluster, open, unique }) => {
  const queue = unique("taken");
  const dialog = page.getByRole("dialog");
  const path = `${cluster.v3}/share-groups/${queue}`;
  const create = () => cluster.api("PUT", path, { only_new: true });
  const results = await Promise.allSettled([create(), create(), create()]);
  expect(results.filter(({ status }) => status === "fulfilled")).toHaveLength(1);

  await open("/queues");
  await button(page, "Create queue").click();
  await dialog.getByLabel("Name").fill(" ");
  await page.keyboard.press("Enter");
  await expect(dialog.getByRole("alert")).toHaveText("Enter a name for the queue.");
  await dialog.getByLabel("Name").fill(queue);
  await dialog.getByLabel("Lock").fill("1 min");
  await dialog.getByLabel("Topic").fill(`${queue}-other`);
  await page.keyboard.press("Enter");
  await expect(dialog.getByRole("alert")).toContainText("already exists");
  await expect(dialog.getByLabel("Lock")).toHaveValue("1 min");
  expect((await cluster.api("GET", path)).topic_names).toEqual([queue]);
  const lock = await cluster.api("GET", `${cluster.v3}/groups/${queue}/configs/share.record.lock.duration.ms`);
  expect(lock.value).toBe("30000");
  await expect(cluster.api("GET", `${cluster.v3}/topics/${queue}-other`)).rejects.toThrow("404");
});

test("many dead letters are counted, stay current, and are dismissed", async ({ page, cluster, open, unique }) => {
  const queue = unique("many");
  const dialog = page.getByRole("dialog");
  await withDeadLetters(cluster, queue, Array.from({ length: 620 }, String));
  await open(`/queues?search=${queue}`);
  await page.getByRole("link", { name: "620", exact: true }).click();
  await button(page, "Redrive…").click();
  await expect(dialog).toContainText("the records of 620 dead letters");
  // A repeat of the Enter that opens the dialog must not redrive them all.
  await dialog.getByLabel("Only the first").press("Enter");
  await dialog.getByLabel("Only the first").fill("2");
  await page.keyboard.press("Enter");
  await expect(page.getByText("2 records redriven")).toBeVisible();
  await expect(page.getByText("To redrive: 618")).toBeVisible();

  await button(page, "Dismiss…").click();
  await expect(dialog).toContainText("This dismisses 618 dead letters");
  await expectAccessible(page);
  await finish(cluster, queue, 1, "reject");
  await expect(page.getByText("To redrive: 619")).toBeVisible();
  await button(dialog, "Dismiss dead letters").click();
  await expect(page.getByText("618 dead letters dismissed")).toBeVisible();
  const rows = page.getByRole("table", { name: "Dead letters" }).locator("tbody tr");
  await expect(rows).toHaveCount(1);
  await finish(cluster, queue, 1, "reject");
  await expect(rows).toHaveCount(2);
});

test("a reset counts locked records, and warns of dead letters", async ({ page, cluster, open, unique }) => {
  const queue = unique("replay");
  const dialog = page.getByRole("dialog");
  await withDeadLetters(cluster, queue, ["failed"]);
  await cluster.produce(queue, Array.from({ length: 14 }, String));
  await finish(cluster, queue, 2, "accept");
  await receive(cluster, queue);
  await receive(cluster, queue);
  await finish(cluster, queue, 7, "accept");
  await open(`/queues/${queue}`);
  await expect(page.getByText("Failed records: 1 dead letter to redrive")).toBeVisible();
  await button(page, "Reset offsets").click();
  await expect(dialog).toContainText("The group gets 12 records again");
  await expect(dialog).toContainText("working on 2 locked records");
  await expect(dialog).toContainText("The queue keeps 1 dead letter; a later redrive runs those records again");
});

test("a queue that is created again is not offered what was redriven", async ({ page, cluster, open, unique }) => {
  const queue = unique("again");
  await withDeadLetters(cluster, queue, ["redriven", "left"]);
  await cluster.cli(["queue", "redrive", queue, "-n", "1"]);
  await finish(cluster, queue, 1, "accept");
  await cluster.cli(["queue", "delete", queue, "--keep-topics", "--yes"]);
  await open("/queues");
  await button(page, "Create queue").click();
  await page.getByRole("dialog").getByLabel("Name").fill(queue);
  await page.keyboard.press("Enter");
  await expect(page.locator(".toasts")).toContainText("its dead-letter topic already has 1 dead letter");
  await open(`/queues/${queue}/dead-letters`);
  await expect(page.getByRole("table", { name: "Dead letters" }).locator("tbody tr")).toHaveText([/left/]);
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
