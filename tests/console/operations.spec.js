import { randomBytes } from "node:crypto";
import { expect, expectAccessible, loaded, SLOW_FAILOVER, test } from "./support/fixtures.js";

const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const row = (page, hasText) => page.getByRole("row").filter({ hasText });

async function submit(page, label) {
  await button(page.getByRole("dialog"), label).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

/** Creates a topic whose partitions have exactly these replicas. */
function place(cluster, topic_name, partitions) {
  const replicas_assignments = partitions.map((broker_ids, partition_id) => ({ partition_id, broker_ids }));
  return cluster.api("POST", `${cluster.v3}/topics`, { topic_name, replicas_assignments });
}

async function perBroker(cluster, field) {
  return (await cluster.api("GET", "/admin/v1/brokers")).brokers.map((broker) => broker[field]);
}

test("a broker shows its disk, replicas and configs", async ({ page, cluster, open, unique }) => {
  const topic = unique("hosted");
  await place(cluster, topic, [
    [2, 1, 3],
    [1, 2, 3],
  ]);
  await cluster.produce(topic, [{ value: "x", partition: 1 }]);
  await open("/brokers/quorum");
  await expect(row(page, "Voter")).toHaveCount(2);
  await open("/brokers");
  await expect(row(page, "zone-b").getByRole("meter", { name: "Disk used" })).toBeVisible();
  await page.getByRole("link", { name: "Broker 2" }).click();
  await page.getByLabel("Filter by topic").fill(topic);
  await expect(row(page, topic)).toHaveText([/1 2 3/, /2 1 3/]);
  await open("/brokers/2/configs?config=max.connections");
  await expect(page.getByText("max.connections.per.ip", { exact: true })).toBeVisible();
  await open("/brokers/0");
  await expect(page.getByRole("alert")).toContainText("not registered");
});

test("events are filtered, paged and linked", async ({ page, cluster, open, unique }) => {
  const topic = unique("eventful");
  await cluster.createTopic(topic);
  for (let change = 1; change <= 50; change++) {
    await cluster.api("PUT", `${cluster.v3}/topics/${topic}/configs/retention.ms`, { value: `${change}000000` });
  }
  const events = page.getByRole("main").getByRole("listitem");
  await open(`/events?topic=${topic}&kind=topics_created,configs_changed`);
  await expect(events.first()).toContainText("49000000 → 50000000");
  await expect(events).toHaveCount(50);
  await page.getByRole("link", { name: "Older events" }).click();
  await expect(events).toHaveText([/Created eventful/]);
  // The node refuses a kind that it does not know.
  for (const kind of [
    "problems",
    "brokers",
    "leaders",
    "replication",
    "disks",
    "quorum",
    "security",
    "configs",
    "topics",
  ]) {
    const response = page.waitForResponse((each) => each.url().includes("/admin/v1/events"));
    await page.getByLabel("Kind").selectOption(kind);
    expect((await response).status(), kind).toBe(200);
  }
  await events.getByRole("link", { name: topic, exact: true }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(topic);
});

test.describe("on a private cluster", () => {
  test.use({
    clusterKind: "private",
    clusterSettings: {
      ...SLOW_FAILOVER,
      "balancer.interval.ms": 200,
      // Otherwise plans would depend on how fast the machine produces.
      "balancer.imbalance.min.bytes.per.second": 2 ** 30,
      "auto.leader.rebalance.enable": false,
    },
  });

  test("a broker goes through maintenance, a drain and its removal", async ({ page, cluster, open }) => {
    await place(cluster, "orders", [[3, 1, 2]]);
    await open("/brokers/3");

    await test.step("maintenance moves leadership, and a second broker cannot follow", async () => {
      await button(page, "Start maintenance").click();
      // On a busy machine a voter can lag between the check and the request.
      await expect(async () => {
        const response = page.waitForResponse("**/maintenance");
        await button(page.getByRole("dialog"), "Start maintenance").click();
        expect((await response).ok()).toBe(true);
      }).toPass();
      await expect(row(page, "orders-0")).toContainText("Follower, preferred leader");
      await open("/brokers/2");
      await button(page, "Start maintenance").click();
      await expect(page.getByRole("dialog")).toContainText("orders-0 would be below min.insync.replicas");
      await expect(button(page.getByRole("dialog"), "Start maintenance")).toBeDisabled();
      await expectAccessible(page);
      await submit(page, "Cancel");
    });

    await test.step("an extension counts from the current end, and nothing shortens it", async () => {
      const HOUR = 3_600_000;
      const path = "/admin/v1/brokers/3/maintenance";
      const end = async () => Date.parse((await perBroker(cluster, "maintenance_until"))[2]);
      await cluster.api("POST", path, { duration_ms: 7 * 24 * HOUR, force: true });
      const before = await end();
      await cluster.cli(["broker", "maintenance", "3", "--force"]);
      expect(await end()).toBe(before);
      await open("/brokers/3");
      await button(page, "Extend maintenance").click();
      await expect(page.getByRole("dialog")).toContainText("can stop without blocking");
      await expectAccessible(page);
      await expect(async () => {
        const response = page.waitForResponse("**/maintenance");
        await button(page.getByRole("dialog"), "Extend maintenance").click();
        expect((await response).ok()).toBe(true);
      }).toPass();
      expect(((await end()) - before) / HOUR).toBeCloseTo(1, 2);
      const tooLong = cluster.api("POST", path, { duration_ms: 24 * 24 * HOUR, extend: true, force: true });
      await expect(tooLong).rejects.toThrow("at most 30 days");
    });

    await test.step("an election returns leadership", async () => {
      await open("/brokers");
      await button(page, "Actions for broker 3").click();
      await button(page, "End maintenance").click();
      await expect(row(page, "Broker 3").getByText("Up", { exact: true })).toBeVisible();
      await button(page, "Elect preferred leaders").click();
      await submit(page, "Elect leaders");
      await expect.poll(() => perBroker(cluster, "leads")).toEqual([0, 0, 1]);
    });

    await test.step("a drain needs somewhere to go", async () => {
      await open("/brokers/3");
      await button(page, "Drain").click();
      await expect(page.locator(".toasts")).toContainText("orders-0");
      await expect(page.locator(".toasts code")).toContainText("rookery reassign");
      await button(page, "Dismiss").last().click();
      await cluster.up(4);
      await expect.poll(() => perBroker(cluster, "fenced")).toEqual([false, false, false, false]);
      await button(page, "Drain").click();
      await expect(page.getByRole("dialog")).toContainText("deleted from broker 3 once its replacement is in sync");
      await submit(page, "Drain broker");
      await expect(page.getByText("Drained", { exact: true })).toBeVisible();
      await button(page, "Restore").click();
      await expect.poll(() => perBroker(cluster, "cordoned")).not.toContain(true);
    });

    await test.step("a dead broker is explained, drained and unregistered", async () => {
      await cluster.kill(4);
      await open("/brokers/4");
      await expect(row(page, "orders-0")).toContainText("Out of sync");
      await expect(page.getByText(/Broker 4 .*fenced/)).toBeVisible();
      await button(page, "Drain").click();
      await submit(page, "Drain broker");
      await button(page, "Unregister").click();
      await expect(page.getByRole("dialog")).toContainText("leaves 3 brokers");
      await submit(page, "Unregister broker");
      await expect(page.getByText("3 of 3")).toBeVisible();
      await open("/events?broker=4&kind=leader_elected,isr_shrunk");
      await page.locator("summary").first().click();
      await expect(row(page, "orders-0")).toContainText("−4");
    });
  });

  test("partitions move by hand and by a plan", async ({ page, cluster, open }) => {
    await place(cluster, "orders", Array(6).fill([1]));
    const value = randomBytes(300_000).toString("base64");
    await cluster.produce(
      "orders",
      Array.from({ length: 20 }, (_, index) => ({ value, partition: index % 2 })),
    );

    await test.step("a throttled reassignment is cancelled, and another one released", async () => {
      await open("/reassignments");
      for (const partition of ["0", "1"]) {
        await button(page, "Reassign a partition").click();
        const fields = { Topic: "orders", Partition: partition, Replicas: "2", "Throttle in MiB/s": "0.001" };
        for (const [label, text] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(text);
        await button(page, "Preview").click();
        await expect(page.getByRole("dialog")).toContainText("+2 −1");
        await submit(page, "Start reassignment");
      }
      await expect(page.getByRole("meter", { name: "Copied" })).toHaveCount(2);
      await expectAccessible(page);
      await button(page, "Cancel orders-0").click();
      await expect(page.getByRole("dialog")).toContainText("Cancelling 1 reassignment deletes 1 new replica");
      await submit(page, "Roll back");
      await expect(row(page, "orders-")).toHaveText([/orders-1/]);
      await button(page, "Throttle").click();
      await page.getByLabel("Throttle in MiB/s").fill("100");
      await submit(page, "Save");
      await button(page, "Remove throttle").click();
      await expect(button(page, "Remove throttle")).toBeHidden();
      expect(await perBroker(cluster, "replicas")).toEqual([5, 1, 0]);
    });

    const replicas = page.getByRole("list", { name: "Replicas" }).getByRole("listitem");
    // A plan has no moves if a broker reports its load too late.
    const planUntil = (expected) =>
      expect(async () => {
        await button(page, "Plan again").click();
        await loaded(page);
        await expect(replicas).toHaveText(expected, { timeout: 1000 });
      }).toPass();

    await test.step("a simulation cannot be applied", async () => {
      await open("/balancer");
      await button(page, "What if…").click();
      await page.getByLabel("Brokers to add").fill("1");
      await submit(page, "Simulate");
      await planUntil([/5 → /, /1/, /0 → /, /Broker 4\s+0 → /]);
      await expect(button(page, "Apply plan")).toBeHidden();
      await button(page, "Back").click();
    });

    await test.step("a stale plan is refused, and a new one runs", async () => {
      await planUntil([/5 → /, /1/, /0 → /]);
      await cluster.api("DELETE", `${cluster.v3}/topics/orders`);
      await place(cluster, "payments", Array(6).fill([1]));
      await button(page, "Apply plan").click();
      await submit(page, "Apply plan");
      await expect(page.getByRole("alert")).toContainText("The plan is stale: partition orders-");
      await expect(button(page, "Apply plan")).toBeDisabled();
      await expectAccessible(page);
      await planUntil([/6 → 2/, /0 → 2/, /0 → 2/]);
      await expect(row(page, "its share of")).toHaveCount(4);
      await button(page, "Apply plan").click();
      await submit(page, "Apply plan");
      await expect(replicas).toHaveText([1, 2, 3].map((broker) => `Broker ${broker} 2`));
    });

    await button(page, "Full").click();
    await submit(page, "Switch mode");
    await expect(button(page, "Full")).toHaveAttribute("aria-pressed", "true");
  });
});

test.describe("with ACLs", () => {
  test.use({ clusterKind: "secured" });

  test("a user without Alter can only look", async ({ page, cluster, open, logIn, unique }) => {
    await logIn(await cluster.createUser(unique("viewer"), [["DESCRIBE", "CLUSTER"]]));
    await open("/brokers");
    await expect(row(page, "Broker 1")).toBeVisible();
    await expect(button(page, "Actions for broker 1")).toBeHidden();
    await expect(button(page, "Elect preferred leaders")).toBeDisabled();
    await open("/balancer");
    await expect(button(page, "What if…")).toBeEnabled();
    await expect(page.getByRole("group", { name: "Mode" })).toBeHidden();
  });
});
