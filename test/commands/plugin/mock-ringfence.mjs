// The `ringfence` in a mock gateway's pod. It prints how it was called, and the flag --mock=… selects how it ends.
const args = process.argv.slice(2);
const call = { pod: process.env.POD_NAME, args, pid: process.pid, colour: process.env.FORCE_COLOR };
process.stdout.write(`${JSON.stringify(call)}\n`);
if (args.includes('--mock=refuse')) {
  process.stderr.write('ringfence: refused\n');
  process.exitCode = 3;
}
if (args.includes('--mock=die')) process.kill(process.pid, 'SIGKILL');
if (args.includes('--mock=linger')) setTimeout(() => {}, 120_000);
