/** Runs asynchronous work with limited concurrency. */

/** Calls `visit` for each item in order, with at most `lanes` calls in flight. Rejects as soon as one call rejects. */
export async function inLanes<Item>(
  items: Iterable<Item>,
  lanes: number,
  visit: (item: Item) => Promise<unknown>,
): Promise<void> {
  const waiting = [...items].values();
  const lane = async () => {
    for (const item of waiting) await visit(item);
  };
  await Promise.all(Array.from({ length: lanes }, lane));
}
