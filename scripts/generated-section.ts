/** The part of a documentation page that `npm run docs` writes. */

const END = '<!-- The end of what is made. -->';

/** Returns `page` with `text` between the comments that mark the part made from `source`. Throws if the page lacks them. */
export function withSection(page: string, source: string, text: string): string {
  const begin = `<!-- Made by \`npm run docs\` from ${source}. -->`;
  const from = page.indexOf(begin);
  const to = page.indexOf(END, from);
  if (from < 0 || to < 0) throw new Error(`the page needs these two lines: ${begin} ${END}`);
  return `${page.slice(0, from)}${begin}\n\n${text}\n\n${page.slice(to)}`;
}
