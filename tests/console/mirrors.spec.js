// The shared cluster is the source, and a private one mirrors it.

import { expect, expectAccessible, MIRROR_TARGET, test } from "./support/fixtures.js";

test.use({ clusterKind: "private", clusterSettings: MIRROR_TARGET });

test("mirrors are verified, paused, promoted and failed over", async ({
  page,
  cluster,
  reusedCluster,
  open,
  unique,
}) => {
  const source = await reusedCluster("shared");
  const [orders, payments] = [unique("orders"), unique("payments")];
  const dialog = page.getByRole("dialog");
  const click = (name, scope = page) => scope.getByRole("button", { name, exact: true }).click();
  const row = (name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
  const expectRecords = (topic, text) =>
    expect(async () => expect(await cluster.cli(["consume", topic, "--from-beginning", "-e"])).toBe(text)).toPass({
      timeout: 60_000,
    });

  await open("/mirrors");
  await expect(page.getByText("rookery mirror create NAME --source HOST:PORT")).toBeVisible();
  for (const [name, topic] of Object.entries({ migration: orders, standby: payments })) {
    await source.createTopic(topic);
    await source.produce(topic, ["a", "b"]);
    await cluster.createMirror(name, source, topic);
    await expectRecords(topic, "a\nb\n");
    await expect(row(name)).toContainText("100%");
  }

  await test.step("verify, pause and resume", async () => {
    await row("migration").getByRole("link").click();
    await click("Verify");
    await expect(page.getByText("found no difference in 2 records")).toBeVisible();
    await click("Pause");
    await expect(row(orders)).toContainText("Paused");
    await source.produce(orders, ["c"]);
    await click("Resume");
    await expect(row(orders)).toContainText("Mirroring");
  });

  await test.step("a promotion keeps every record", async () => {
    await click("Promote");
    await expect(dialog).toContainText("group offsets of 1 topic");
    await click("Promote", dialog);
    await expect(row(orders)).toContainText("Promoted");
    await cluster.produce(orders, ["d"]);
    await expectRecords(orders, "a\nb\nc\nd\n");
  });

  await test.step("the events and the health check lead to a stopped topic", async () => {
    await source.api("DELETE", `${source.v3}/topics/${payments}`);
    await open("/events?kind=mirrors");
    await page.getByRole("link", { name: "Mirror standby" }).first().click();
    await expect(row(payments)).toContainText("Stopped");
    await open("/?why=health/mirrors");
    await dialog.getByRole("link", { name: "See why standby needs attention" }).click();
    await dialog.getByRole("link", { name: "Mirror standby" }).click();
    const [{ error }] = (await cluster.api("GET", "/admin/v1/mirrors/standby")).topics;
    await expect(page.getByRole("table", { name: "Mirrored topics" })).toContainText(error, { ignoreCase: true });
  });

  await test.step("a promotion shows the obstacles of its dry run", async () => {
    await click("Promote");
    await expect(dialog).toContainText(`${payments}: is stopped: the source has deleted it`);
    await click("Cancel", dialog);
  });

  await test.step("a failover names its risks, and needs the mirror's name", async () => {
    await click("Fail over");
    await expect(dialog).toContainText(`Topic ${payments} is stopped`);
    await expect(dialog).toContainText(`topic ${payments}, as last known`);
    await expect(dialog).toContainText("follows its auto.offset.reset");
    await expect(dialog.getByRole("button", { name: "Fail over" })).toBeDisabled();
    await expectAccessible(page);
    await dialog.getByLabel("Type standby to confirm").fill("standby");
    await click("Fail over", dialog);
    await expect(row(payments)).toContainText("Failed over");
    await expectRecords(payments, "a\nb\n");
  });
});
