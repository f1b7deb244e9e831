// Ends the process on a Node.js that is too old. Its syntax must stay one that every Node.js parses.
const [major, minor] = process.versions.node.split('.').map(Number);
// Checksummed gossip needs zlib.crc32, which came with 20.15 and 22.2; no 21 has it.
const [leastMajor, leastMinor] = major > 20 ? [22, 2] : [20, 15];
if (major < leastMajor || (major === leastMajor && minor < leastMinor)) {
  const what = `needs Node >= ${leastMajor}.${leastMinor}, this is ${major}.${minor} (${process.execPath})`;
  process.stderr.write(`ringfence: ${what}: install Node 24 from https://nodejs.org\n`);
  process.exit(1);
}
