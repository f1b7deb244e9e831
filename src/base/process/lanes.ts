/** Work that runs side by side, within a bound. */

/** Visits the items in their order, `lanes` of them at a time. Rejects as soon as a visit does. */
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
