// Loads the lists that the server pages but does not search: users, quotas and ACLs.

const PAGE_SIZE = 10_000;

/**
 * @template {{ next?: string | null }} Page
 * @param {(query: { after?: string | null, limit: number }) => Promise<Page>} load
 */
export async function allPages(load) {
  /** @type {Page[]} */
  const pages = [];
  do pages.push(await load({ after: pages.at(-1)?.next, limit: PAGE_SIZE }));
  while (pages.at(-1)?.next);
  return pages;
}
