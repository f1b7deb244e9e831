/** Prints a line that scripts/run-tests.ts shows at once. tap would hold a comment back until the next assertion. */
export function say(line: string): void {
  process.stderr.write(`# PROGRESS: ${new Date().toISOString().slice(11, 19)} ${line.replace(/\s*\n\s*/g, ' ')}\n`);
}
