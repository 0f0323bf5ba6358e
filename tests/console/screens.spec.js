// What must hold on every screen. The other files test what each screen is for.

import { matchPath, parseHref } from "../../console/lib/router.js";
import { ROUTES } from "../../console/routes.js";
import { hiddenCells, horizontalOverflow, mouseOnlyControls, nextPaint } from "./support/browser.js";
import { expect, expectAccessible, loaded, MIRROR_TARGET, SLOW_FAILOVER, test } from "./support/fixtures.js";

test.describe.configure({ mode: "parallel" });

const LONG = "unbroken".repeat(12);
const MARKUP = "<marquee>a/b?c#d%</marquee>";

/** Each area's `prepare` creates its data, and returns the name that replaces NAME in its links. */
const AREAS = {
  cluster: {
    links: [
      ...["/", "/?why=brokers/1", "/reassignments", "/balancer", "/balancer?if_joins=4:zone-a", "/events?topic=NAME"],
      ...["", "/quorum", "/configs?config=retention", "/1", "/1/events"].map((tab) => `/brokers${tab}`),
      "/brokers/1/configs?config=retention",
      "/mirrors",
      "/tiering",
    ],
    prepare: createTopic,
  },
  topic: {
    links: [
      "/topics?search=NAME",
      "/clients?topic=NAME",
      `/follow?topics=NAME&key=${encodeURIComponent(MARKUP + LONG)}`,
      ...["", "/configs", "/consumers", "/records", "/records?record=0:0"].map((tab) => `/topics/NAME${tab}`),
    ],
    async prepare(cluster, name) {
      await createGroup(cluster, name);
      return name;
    },
  },
  group: {
    links: ["/groups?search=NAME", "/groups/NAME", "/groups/NAME/members", "/groups/NAME/configs", "/transactions"],
    async prepare(cluster, name) {
      const group = await createGroup(cluster, name);
      await cluster.openTransaction(group, name);
      return group;
    },
  },
  queue: {
    links: ["/queues", ...["", "/records", "/dead-letters", "/members"].map((tab) => `/queues/NAME${tab}`)],
    async prepare(cluster, name) {
      const queue = `${cluster.v3}/share-groups/${name}`;
      await cluster.cli(["queue", "create", name]);
      await cluster.cli(["queue", "send", name, MARKUP + LONG, MARKUP + LONG]);
      await expect(async () => {
        const [{ receipt }] = (await cluster.api("POST", `${queue}/receive`, { max_records: 2 })).records;
        const acknowledgements = [{ receipt, action: "reject", reason: MARKUP }];
        await cluster.api("POST", `${queue}/acknowledge`, { acknowledgements });
      }).toPass();
      return name;
    },
  },
  schema: {
    links: ["/schemas?search=NAME", "/schemas/NAME", "/schemas/NAME?compare=1"],
    async prepare(cluster, name) {
      for (const doc of [LONG, MARKUP]) {
        await cluster.registerSchema(MARKUP + name, { type: "record", name: "Order", doc, fields: [] });
      }
      return MARKUP + name;
    },
  },
  mirror: {
    clusterKind: "private",
    clusterSettings: MIRROR_TARGET,
    links: ["/mirrors", "/mirrors/NAME", "/mirrors/NAME?why=mirrors/standby"],
    async prepare(cluster, name, reusedCluster) {
      const source = await reusedCluster("shared");
      await cluster.createMirror("standby", source, await createTopic(source, name));
      return "standby";
    },
  },
  tiering: {
    clusterKind: "tiered",
    clusterSettings: SLOW_FAILOVER,
    links: ["/tiering", "/tiering?why=tiering", "/topics/NAME"],
    prepare: createTopic,
  },
  access: {
    clusterKind: "secured",
    links: [
      ...["/users", "/acls", "/acls/principal?principal=User:NAME", "/quotas", "/audit", "/security"],
      ...["/user-groups", "/user-groups/NAME", "/account"],
    ],
    async prepare(cluster, name) {
      await cluster.createUser(name, [["READ", "GROUP", MARKUP + LONG]]);
      await cluster.api("POST", `/admin/v1/users/${name}/groups`, { add: [name, MARKUP] });
      await cluster.cli(["acl", "allow", `Group:${name}`, "read", "--group", MARKUP + LONG]);
      await cluster.api("POST", "/admin/v1/quotas", { entity: { user: name }, limits: { producer_byte_rate: 1e6 } });
      return name;
    },
  },
};

async function createTopic(cluster, name) {
  await cluster.createTopic(name, { partitions: 3 });
  const value = JSON.stringify({ [MARKUP]: LONG, count: 7, paid: true, coupon: null });
  const record = { partition: 0, key: MARKUP + LONG, value, headers: { [MARKUP]: LONG } };
  await cluster.produce(name, [record, { value_base64: "AP8=" }, { value: null }]);
  return name;
}

/** A group with a member and a committed offset, on a new topic. */
async function createGroup(cluster, topic) {
  const group = MARKUP + (await createTopic(cluster, topic));
  await cluster.cli(["group", "reset", group, topic, "--to", "earliest"]);
  cluster.background(["consume", topic, "--group", group]);
  return group;
}

function scrollingNavigation(page) {
  return page
    .locator("nav")
    .evaluateAll((all) =>
      all
        .filter((nav) => nav.scrollWidth > nav.clientWidth + 1 || nav.scrollHeight > nav.clientHeight + 1)
        .map((nav) => nav.ariaLabel),
    );
}

async function checkScreen(page) {
  await expect(page.getByRole("alert"), "no part failed to load").toHaveCount(0);
  expect.soft(await page.locator("marquee").count(), "markup in the data became elements").toBe(0);
  expect.soft(await mouseOnlyControls(page), "controls that the keyboard cannot reach").toEqual([]);
  expect.soft(await hiddenCells(page), "cells that hide something").toEqual([]);
  await expectAccessible(page);
  expect.soft(await scrollingNavigation(page), "navigation that hides links").toEqual([]);

  const wide = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 844 });
  await nextPaint(page);
  await expect.soft.poll(() => horizontalOverflow(page), "overflow at 390 px").toBe(0);
  expect.soft(await hiddenCells(page), "cells that hide something at 390 px").toEqual([]);
  expect.soft(await scrollingNavigation(page), "navigation that hides links at 390 px").toEqual([]);
  await page.setViewportSize(wide);
}

for (const [area, { clusterKind = "shared", clusterSettings = {}, links, prepare }] of Object.entries(AREAS)) {
  test.describe(() => {
    test.use({ clusterKind, clusterSettings });

    test(`the ${area} screens are accessible and fit a phone`, async ({
      page,
      cluster,
      reusedCluster,
      open,
      logIn,
      unique,
    }) => {
      test.slow();
      const name = encodeURIComponent(await prepare(cluster, unique(LONG), reusedCluster));
      if (cluster.admin) {
        await open("/");
        await test.step("the login form", () => checkScreen(page));
        await logIn(cluster.admin);
        await page.reload();
      }
      for (const link of links) {
        await test.step(link, async () => {
          await open(link.replace("NAME", name));
          await checkScreen(page);
        });
      }
    });
  });
}

test("the links of this file reach every route, and no missing page", () => {
  const patterns = Object.keys(ROUTES);
  const paths = Object.values(AREAS).flatMap(({ links }) => links.map((link) => parseHref(`#${link}`).path));
  const reached = paths.map((path) => patterns.find((pattern) => matchPath(pattern, path)) ?? path);
  expect(new Set(reached)).toEqual(new Set(patterns));
});

test("the keyboard alone creates a topic, and the focus is always visible", async ({ page, cluster, open, unique }) => {
  async function tabTo(target) {
    while (!(await target.evaluate((element) => element.matches(":focus")))) {
      await page.keyboard.press("Tab");
      await expect(page.locator(":focus")).not.toHaveCSS("outline-style", "none");
    }
  }
  const create = page.getByRole("button", { name: "Create topic" }).first();
  const topic = unique("keyboard");
  await open("/groups");
  await tabTo(page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Topics" }));
  await page.keyboard.press("Enter");
  await loaded(page);
  await tabTo(create);

  await page.keyboard.press("Enter");
  await expect(page.locator("dialog input:focus")).toBeVisible();
  await page.keyboard.press("Escape");
  await expect(page.locator("dialog")).toHaveCount(0);
  await expect(create).toBeFocused();

  await page.keyboard.press("Space");
  await expect(page.locator("dialog input:focus")).toBeVisible();
  await page.keyboard.type(`${topic}\n`);
  await expect.poll(() => cluster.cli(["topic", "list"])).toContain(topic);
});
