// A kubectl for the cluster that mock-cluster.ts describes in the file MOCK_CLUSTER. Its errors are those of kubectl 1.34.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';

const {
  contexts,
  pods,
  objects = {},
  forbidden,
  callsFile,
  silentPort,
  failure,
  leaseRenewTime,
  password,
  refusesSpdy,
} = JSON.parse(readFileSync(process.env.MOCK_CLUSTER, 'utf8'));
const args = process.argv.slice(2);
appendFileSync(callsFile, `${JSON.stringify(args)}\n`);

const print = (line) => process.stdout.write(`${line}\n`);
const printError = (line) => process.stderr.write(`${line}\n`);
const flagValue = (flag) => args.find((arg) => arg.startsWith(`${flag}=`))?.slice(flag.length + 1);

function fail(...lines) {
  printError(lines.join('\n'));
  process.exit(1);
}

function authorize(verb, resource, scope) {
  if (!forbidden.includes(resource) && !forbidden.includes(`${resource} in ${scope}`)) return;
  fail(`Error from server (Forbidden): pods is forbidden: User "dev" cannot ${verb} resource "${resource}"`);
}

function viewConfig() {
  const entries = contexts.map((name) => ({ name, context: { namespace: 'team' } }));
  print(JSON.stringify({ contexts: entries, 'current-context': contexts[0] }));
}

async function logIn() {
  process.stderr.write('Log in to prod.\nPassword: ');
  const [answer] = await once(process.stdin, 'data');
  process.stdin.destroy();
  printError('');
  if (`${answer}` !== `${password}\n`) fail('error: You must be logged in to the server (Unauthorized)');
}

async function getPods() {
  if (password !== undefined) await logIn();
  if (failure !== undefined) fail('E1231 12:00:00.000000 1 memcache.go:265] "Unhandled Error"', failure);
  const namespace = flagValue('--namespace');
  authorize('list', 'pods', namespace ?? 'all');
  const items = pods.filter(({ metadata }) => namespace === undefined || metadata.namespace === namespace);
  if (flagValue('--output') === 'json') print(JSON.stringify({ items }));
  else process.stdout.write(items.map(({ spec }) => spec.nodeName).join(' '));
}

function getLease() {
  authorize('get', 'leases');
  const renewTime = leaseRenewTime ?? new Date().toISOString();
  print(JSON.stringify({ metadata: { uid: 'lease' }, spec: { renewTime } }));
}

function get() {
  const resource = args[args.indexOf('get') + 1];
  if (resource === 'pods') return getPods();
  if (resource.startsWith('leases.')) return getLease();
  print(JSON.stringify({ items: objects[resource] ?? [] }));
}

function routesFrom(pod) {
  const reachable = pods.filter((other) => other === pod || !(pod.isIsolated || other.isIsolated));
  const routes = Object.fromEntries(reachable.map(({ status, adminPort }) => [status.podIP, adminPort]));
  return { ...routes, '127.0.0.1': pod.adminPort, dropped: silentPort };
}

// As in Kubernetes, the command outlives kubectl, and only sees its standard input close.
function exec() {
  authorize('create', 'pods/exec');
  if (refusesSpdy) fail('Error from server (BadRequest): Upgrade request required');
  const separator = args.indexOf('--');
  const pod = pods.find(({ metadata }) => metadata.name === args[separator - 1]);
  if (pod.adminPort === undefined) fail('error: unable to upgrade connection: container not found ("gateway")');
  const [program, ...rest] = args.slice(separator + 1);
  const stdin = args.includes('--stdin') ? 'pipe' : 'ignore';
  const env = {
    ...process.env,
    POD_NAME: pod.metadata.name,
    NODE_OPTIONS: `--import=${new URL('mock-network.mjs', import.meta.url)}`,
    MOCK_ROUTES: JSON.stringify(routesFrom(pod)),
  };
  const child = spawn(program, rest, { env, detached: true, stdio: [stdin, 'pipe', 'pipe'] });
  if (child.stdin !== null) process.stdin.pipe(child.stdin);
  child.stdout.pipe(process.stdout);
  child.stderr.pipe(process.stderr);
  child.on('close', (code) => {
    if (code !== 0) printError(`command terminated with exit code ${code ?? 137}`);
    process.exitCode = code ?? 137;
    if (child.stdin !== null) process.stdin.destroy();
  });
}

function portForward() {
  authorize('create', 'pods/portforward');
  if (refusesSpdy) fail('error: error upgrading connection: unable to upgrade connection: <html>', '</html>');
  const pod = pods.find(({ metadata }) => args.includes(`pod/${metadata.name}`));
  if (pod.adminPort === undefined) fail('error: lost connection to pod');
  const server = createServer((client) => {
    const upstream = connect(pod.adminPort, '127.0.0.1').on('error', () => fail('error: lost connection to pod'));
    client.on('error', () => upstream.destroy());
    client.pipe(upstream).pipe(client);
  });
  server.on('error', () => fail('error: unable to listen on any of the requested ports'));
  server.listen(Number(args.at(-1).split(':')[0]), args[args.indexOf('--address') + 1], () =>
    print(`Forwarding from 127.0.0.1:${server.address().port} -> 9746`),
  );
}

const COMMANDS = { config: viewConfig, get, exec, 'port-forward': portForward };
COMMANDS[args.find((arg) => arg in COMMANDS)]();
