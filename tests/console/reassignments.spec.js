import { randomBytes } from "node:crypto";
import { TimeLeft } from "../../console/views/operations/time-left.js";
import { expect, expectAccessible, SLOW_FAILOVER, test } from "./support/fixtures.js";

const PHONE = { width: 390, height: 800 };
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const figure = (page, label) => page.locator(".stats > div").filter({ has: page.getByText(label, { exact: true }) });

async function replicasOf(cluster, topic) {
  return (await cluster.api("GET", `/admin/v1/topics/${topic}`)).partitions.map((row) => row.replicas);
}

async function openMoveTopic(page) {
  await button(page, "Manage").press("Enter");
  await button(page, "Move or change replicas").press("Enter");
}

async function fill(page, fields) {
  for (const [label, text] of Object.entries(fields))
    await page.getByRole("dialog").getByLabel(label, { exact: true }).fill(text);
}

test("a topic changes its replication factor and its brokers", async ({ page, cluster, open, unique }) => {
  const topic = unique("long".repeat(20));
  await cluster.createTopic(topic, { partitions: 3 });
  const dialog = page.getByRole("dialog");
  const factor = dialog.getByLabel("Replication factor", { exact: true });
  const factors = async () => (await replicasOf(cluster, topic)).map((replicas) => replicas.length);
  await open(`/topics/${topic}`);

  await test.step("a lower factor shows its loss, which a second Enter does not confirm", async () => {
    await openMoveTopic(page);
    await factor.press("Enter");
    await expect(dialog.getByRole("alert")).toHaveText("The topic already has these replicas.");
    await factor.fill("4");
    await page.keyboard.press("Enter");
    await expect(dialog.getByRole("alert")).toContainText("brokers");
    await factor.fill("1");
    await page.keyboard.press("Enter");
    await expect(dialog).toContainText("the loss of one disk then loses records");
    await expect(dialog).toContainText("It deletes 6 replicas");
    await page.keyboard.press("Enter");
    await expectAccessible(page);
    expect(await factors()).toEqual([3, 3, 3]);
    await button(dialog, "Remove replicas").press("Enter");
    await expect(dialog).toBeHidden();
    await expect.poll(factors).toEqual([1, 1, 1]);
  });

  await test.step("the form keeps its values, and the chosen brokers take turns at leading", async () => {
    await page.setViewportSize(PHONE);
    await openMoveTopic(page);
    await factor.fill("2");
    await dialog.getByLabel("Change").selectOption("brokers");
    await button(dialog, "Preview").click();
    await expect(dialog.getByRole("alert")).toHaveText("Choose at least one broker.");
    for (const id of [3, 1]) await dialog.getByLabel(`Broker ${id}`).press("Space");
    await dialog.getByLabel("Change").selectOption("factor");
    await expect(factor).toHaveValue("2");
    await dialog.getByLabel("Change").selectOption("brokers");
    await button(dialog, "Preview").click();
    await expect(button(dialog, "Start reassignment")).toBeInViewport({ ratio: 1 });
    await expect(button(dialog, "Close")).toBeInViewport({ ratio: 1 });
    await expectAccessible(page);
    await button(dialog, "Start reassignment").click();
    await expect.poll(async () => (await replicasOf(cluster, topic)).join(" ")).toBe("1,3 3,1 1,3");
  });

  await test.step("one partition is reassigned on a phone, and only as it was previewed", async () => {
    await open(`/brokers/1?search=${topic}&sort=name&order=asc`);
    await expect(button(page, "Reassign").first()).toBeInViewport({ ratio: 1 });
    await expectAccessible(page);
    await button(page, "Reassign").first().click();
    for (const [Replicas, error] of [
      ["1, 3", "The partition already has these replicas."],
      ["1, x", "“x” is not a broker id"],
      ["1, 9", "broker 9 is not registered"],
    ]) {
      await fill(page, { Replicas });
      await button(dialog, "Preview").click();
      await expect(dialog.getByRole("alert")).toContainText(error);
    }
    await fill(page, { Replicas: "1" });
    await button(dialog, "Preview").click();
    await expect(dialog).toContainText("from 2 replicas to 1");
    await cluster.api("POST", "/admin/v1/reassignments", {
      partitions: [{ topic, partition: 0, replicas: [1, 2, 3] }],
    });
    await expect.poll(async () => (await cluster.api("GET", "/admin/v1/reassignments")).total).toBe(0);
    await button(dialog, "Remove replicas").click();
    await expect(dialog).toContainText(/Nothing was started.*from 3 replicas to 1/s);
    await expectAccessible(page);
    expect(await factors()).toEqual([3, 2, 2]);
  });
});

test("the time left follows the slowest broker, and is unknown without evidence", () => {
  const MB = 1e6;
  const move = (broker, copied, more) => ({
    topic: "t",
    partition: broker,
    adding: [broker],
    in_sync: [],
    copied_bytes: copied * MB,
    total_bytes: 100 * MB,
    ...more,
  });
  const timeLeft = new TimeLeft();
  let now = 0;
  function poll(...moves) {
    now += 2000;
    timeLeft.add({ moves }, now);
    return timeLeft.estimate;
  }
  poll(move(1, 0), move(2, 0));
  poll(move(1, 40), move(2, 2));
  expect(poll(move(1, 80), move(2, 4))).toEqual({ seconds: 96, rate: 21 * MB });
  expect(poll(move(2, 6)), "the end of the fast move is no progress").toEqual({ unknown: "measuring" });
  poll(move(2, 8));
  expect(poll(move(2, 10))).toEqual({ seconds: 90, rate: MB });
  for (let count = 0; count < 3; count++) poll(move(2, 10));
  expect(poll(move(2, 10))).toEqual({ unknown: "no recent progress" });
  expect(poll(move(2, 12, { stalled: "broker 2 is fenced" }))).toEqual({ unknown: "a move is stalled" });
  const throttled = (copied) => poll(move(2, copied, { bytes_per_second: MB }));
  expect([12, 16, 20].map(throttled).at(-1), "a burst does not outrun the throttle").toEqual({ seconds: 80, rate: MB });
});

test.describe("on a private cluster", () => {
  test.use({ clusterKind: "private", clusterSettings: SLOW_FAILOVER });

  test("a second move joins the throttle, and a stalled one has no time left", async ({ page, cluster, open }) => {
    const replicas_assignments = [0, 1].map((partition_id) => ({ partition_id, broker_ids: [1] }));
    await cluster.api("POST", `${cluster.v3}/topics`, { topic_name: "orders", replicas_assignments });
    const value = randomBytes(600_000).toString("base64");
    await cluster.produce(
      "orders",
      Array.from({ length: 50 }, (_, index) => ({ value, partition: index % 2 })),
    );
    const first = { topic: "orders", partition: 0, replicas: [2] };
    await cluster.api("POST", "/admin/v1/reassignments", { partitions: [first], bytes_per_second: 300 * 1024 });
    await open("/reassignments");
    await button(page, "Reassign a partition").click();
    await fill(page, { Topic: "orders", Partition: "1", Replicas: "3" });
    await button(page, "Preview").click();
    await expect(page.getByRole("dialog")).toContainText("at up to 300 KiB/s per broker");
    await button(page, "Start reassignment").click();
    await expect(page.getByRole("row").filter({ hasText: "300 KiB/s" })).toHaveCount(2);
    await expect(figure(page, "Throttle")).toContainText(/300 KiB\/s\s+per receiving broker/);
    // Each broker needs about a minute for its 19 MiB.
    await expect(figure(page, "Time left")).toContainText(/(1 min|[3-5]\d s).*at /s, { timeout: 30_000 });
    await expectAccessible(page);

    await cluster.down(3);
    await expect(figure(page, "Time left")).toContainText(/–\s+a move is stalled/);
    await page.setViewportSize(PHONE);
    await button(page, "Cancel orders-1").scrollIntoViewIfNeeded();
    await expect(button(page, "Cancel orders-1")).toBeInViewport({ ratio: 1 });
    await expectAccessible(page);
  });
});

test.describe("with ACLs", () => {
  test.use({ clusterKind: "secured" });

  test("a reassignment needs Alter on the cluster, and no more", async ({ page, cluster, open, logIn, unique }) => {
    const topic = unique("guarded");
    await cluster.createTopic(topic, { replicas: 2 });
    await logIn(await cluster.createUser(unique("viewer"), [["DESCRIBE", "CLUSTER"]]));
    await open("/reassignments");
    await expect(button(page, "Reassign a partition")).toBeDisabled();

    const grants = [
      ["ALTER", "CLUSTER"],
      ["DESCRIBE", "TOPIC", topic],
    ];
    await logIn(await cluster.createUser(unique("operator"), grants));
    await page.reload();
    await expect(button(page, "Reassign a partition")).toBeEnabled();
    await open(`/topics/${topic}`);
    await openMoveTopic(page);
    await fill(page, { "Replication factor": "3" });
    await button(page, "Preview").click();
    await button(page, "Start reassignment").click();
    await expect.poll(async () => (await replicasOf(cluster, topic))[0].length).toBe(3);
  });
});
