// The uninstall hook for images of 0.3.0 or earlier, which lack `ringfence uninstall-hook`. It has the same two steps,
// and uses only what those releases' admin API offers.
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const { KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT, RINGFENCE_TOKEN } = process.env;
const { STEP, NAMESPACE, RELEASE, NAME, IMAGE, NETNS_DIR, GATE, SECONDS } = process.env;
const TIMEOUT_MS = Number(SECONDS) * 1_000;
const POLL_MS = 500;
const ANSWER_MAX_MS = 10_000;
/** How long the first step retries. A network plugin can take some seconds to apply policies to a new pod. */
const CONNECT_MAX_MS = 15_000;
/** Longer than Kubernetes takes to mark the pods of a dead node as not ready. */
const NOT_READY_MAX_MS = 75_000;
/** How long a gateway gets for each stage. A fence refuses while another stage change is in progress. */
const STAGE_MAX_MS = 30_000;
/** How long the gateways' retirement waits for the nodes that have no running gateway. */
const DOWN_NODES_MAX_MS = 30_000;
/** Prometheus must scrape a retired gateway, or RingfenceGatewaysGone fires. This covers its default interval. */
const LAST_SCRAPE_MS = 65_000;
const STAGES = ['observe', 'accept', 'label', 'enforce'];
const POLICY_HINT = 'If a NetworkPolicy is the cause, set networkPolicy.defaultDeny=true.';

const inUrl = (address) => (address.includes(':') ? `[${address}]` : address);

async function ask(url, token, options) {
  const type = options?.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
  const headers = { authorization: `Bearer ${token}`, 'content-type': type };
  const answer = await fetch(url, { ...options, headers, signal: AbortSignal.timeout(ANSWER_MAX_MS) }).catch(() => {
    throw new Error(`Cannot reach ${new URL(url).origin}. ${POLICY_HINT}`);
  });
  if (answer.ok) return answer.json();
  const { error, final, failed } = await answer.json().catch(() => ({}));
  throw Object.assign(new Error(`${url} returned HTTP ${answer.status}${error ? `: ${error}` : ''}.`), {
    final,
    failed,
  });
}

function askApi(path, options) {
  const server = `https://${inUrl(KUBERNETES_SERVICE_HOST)}:${KUBERNETES_SERVICE_PORT}`;
  const token = readFileSync('/var/run/secrets/kubernetes.io/serviceaccount/token', 'utf8').trim();
  return ask(`${server}${path}`, token, options);
}

function askGateway({ status }, route, body) {
  const options = body && { method: 'POST', body: JSON.stringify(body) };
  return ask(`http://${inUrl(status.podIP)}:9746/api/v1/${route}`, RINGFENCE_TOKEN, options);
}

/** Repeats `attempt` while it rejects, for up to `maxMs`. */
async function retry(maxMs, attempt) {
  const endMs = Date.now() + maxMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > endMs) throw error;
    }
    await sleep(POLL_MS);
  }
}

async function podsOf(name) {
  const selector = encodeURIComponent(`app.kubernetes.io/name=${name},app.kubernetes.io/instance=${NAME}`);
  return (await askApi(`/api/v1/namespaces/${NAMESPACE}/pods?labelSelector=${selector}`)).items;
}

const isReady = ({ metadata, status }) =>
  metadata.deletionTimestamp === undefined &&
  status.conditions?.some(({ type, status }) => type === 'Ready' && status === 'True');

/** A Pending gateway has its node's name only in its affinity. An earlier gateway may have left rules there. */
const nodeOf = ({ spec }) =>
  spec.nodeName ??
  spec.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms[0].matchFields?.[0]
    .values[0];

/** Returns each running gateway's pod and fences. Rejects if a gateway is ready, but does not respond. */
async function readGateways() {
  const pods = (await podsOf('ringfence')).filter(({ status }) => status.podIP !== undefined);
  const gateways = await Promise.all(
    pods.map(async (pod) => {
      try {
        const { fences } = await askGateway(pod, 'status');
        return { pod, fences };
      } catch (error) {
        if (isReady(pod))
          throw new Error(`The gateway on ${nodeOf(pod)} is ready, but does not respond. ${error.message}`);
        return [];
      }
    }),
  );
  return gateways.flat();
}

/** The cluster label that a fence's app sends itself, or '' for none. */
const labelOfApp = ({ app, label }) => (app.sends === 'none' ? '' : (app.label ?? label));

/** An app that does not run has not shown its cluster label. */
const activeFences = (gateways) =>
  gateways.flatMap(({ fences }) => fences).filter(({ app }) => !app.idle && app.up !== false);

/** Warns about each filtering ring, unless its gateway says that it no longer needs its fences. Names are escaped. */
async function warnAboutRings(gateways) {
  const warned = new Set();
  for (const { pod, fences } of gateways) {
    const filtering = fences.flatMap(({ cluster, stage }) =>
      stage === 'observe' || warned.has(cluster) ? [] : cluster,
    );
    if (filtering.length === 0) continue;
    const { rings = [] } = await askGateway(pod, 'overview').catch(() => ({}));
    for (const ring of new Set(filtering)) {
      warned.add(ring);
      const { state, reasons = [] } = rings.find(({ id }) => id === ring)?.labelHandover ?? {};
      if (state === 'removable' || state === 'idle_pods') continue;
      const risk = "Without fences, it can merge with another ring, or split if its apps' labels differ.";
      console.log([`WARNING: ${ring} ${state ? 'still needs' : 'may need'} its fences.`, ...reasons, risk].join(' '));
    }
  }
}

/**
 * Lowers one gateway's fences in `rings` to `stage`. It reads them again, because pods start and stages change while
 * the hook runs. Fences that are already at `stage` get the request too: a busy one may be about to advance, and at
 * `observe` the request stops a fence from advancing later.
 */
async function lowerGateway(pod, rings, stage) {
  const { fences } = await askGateway(pod, 'status');
  const due = fences.filter(
    (fence) => rings.has(fence.cluster) && STAGES.indexOf(fence.stage) >= STAGES.indexOf(stage),
  );
  const requests = due.map(({ name }) =>
    askGateway(pod, 'stage', { fence: name, stage, force: true }).catch(({ final, message }) => {
      // A final refusal means that the fence translates labels, and stays at `accept`.
      if (!final) throw new Error(`The fence ${name} on ${nodeOf(pod)} did not change to ${stage}. ${message}`);
    }),
  );
  await Promise.all(requests);
}

/** Fences that are two stages apart reject each other, so all fences reach one stage before any takes the next. */
async function lower() {
  await retry(CONNECT_MAX_MS, () => podsOf('ringfence'));
  const gateways = await retry(NOT_READY_MAX_MS, readGateways);
  await warnAboutRings(gateways);
  // If all apps send the ring's cluster label themselves, the fences change nothing, and can go at any stage.
  const changed = activeFences(gateways).filter((fence) => labelOfApp(fence) !== fence.label);
  const rings = new Set(changed.map(({ cluster }) => cluster));
  for (const ring of rings) {
    const own = gateways.flatMap(({ fences }) => fences).filter(({ cluster }) => cluster === ring);
    if (own.some((fence) => fence.stage !== 'observe' && fence.ring?.members.alive > own.length))
      console.log(
        `WARNING: ${ring} has members outside the running gateways. If they have their own fences, lower those to accept now.`,
      );
  }
  const affected = gateways.filter(({ fences }) => fences.some(({ cluster }) => rings.has(cluster)));
  for (const stage of ['label', 'accept', 'observe']) {
    await Promise.all(affected.map(({ pod }) => retry(STAGE_MAX_MS, () => lowerGateway(pod, rings, stage))));
  }
  console.log('The fences are ready to be removed.');
  const open = { method: 'PATCH', body: JSON.stringify({ data: { closed: null } }) };
  if (GATE !== undefined)
    await retry(CONNECT_MAX_MS, () => askApi(`/api/v1/namespaces/${NAMESPACE}/configmaps/${GATE}`, open));
}

/** Waits until the nodes of these gateways have no rules, or for `maxMs`. Returns the nodes that still have rules. */
async function awaitRemovers(isAwaited, maxMs) {
  const endMs = Date.now() + maxMs;
  for (;;) {
    const [removers, gateways] = await retry(maxMs, () =>
      Promise.all([podsOf('ringfence-remover'), podsOf('ringfence')]),
    );
    const done = new Set(removers.filter(isReady).map(nodeOf));
    const nodes = new Set(gateways.filter(isAwaited).flatMap((pod) => nodeOf(pod) ?? []));
    const left = [...nodes].filter((node) => !done.has(node));
    if (left.length === 0 || Date.now() > endMs) return left;
    await sleep(POLL_MS);
  }
}

/**
 * Makes all gateways remove their rules at once. Returns whether Prometheus scrapes any of them. Rejects if a ready
 * gateway does not retire, because it would install its rules again.
 */
async function retireGateways() {
  const pods = (await podsOf('ringfence')).filter(({ status }) => status.podIP !== undefined);
  const retire = (pod) =>
    askGateway(pod, 'retire', {}).catch(({ failed, message }) => {
      // With `failed`, it has retired, and the remover on its node does the rest.
      if (isReady(pod) && !failed) throw new Error(`The gateway on ${nodeOf(pod)} did not retire. ${message}`);
    });
  return (await Promise.all(pods.map(retire))).some((answer) => answer?.isScraped);
}

/** Deletes the GossipRings, whose status would go stale. If a user has set a spec, only the status is cleared. */
async function clearRingObjects() {
  const lease = await askApi(`/apis/coordination.k8s.io/v1/namespaces/${NAMESPACE}/leases/${NAME}`);
  const api = '/apis/ringfence.dev/v1alpha1';
  for (const { status, ...object } of (await askApi(`${api}/gossiprings`)).items) {
    if (status?.installation !== lease.metadata.uid) continue;
    const { namespace, name, resourceVersion } = object.metadata;
    const path = `${api}/namespaces/${namespace}/gossiprings/${name}`;
    if (Object.keys(object.spec ?? {}).length > 0)
      await askApi(`${path}/status`, { method: 'PUT', body: JSON.stringify(object) });
    else await askApi(path, { method: 'DELETE', body: JSON.stringify({ preconditions: { resourceVersion } }) });
  }
}

/**
 * The runtimes use /var/run/netns. On most nodes, /var/run is an absolute link to /run, which leads out of the debug
 * pod's /host. On k3d, it is a separate directory.
 */
function removalCommand(node) {
  const directory = NETNS_DIR ?? (node.startsWith('k3d-') ? '/var/run/netns' : '/run/netns');
  const command = `ringfence gateway --remove --netns /host${directory}`;
  return `kubectl debug node/${node} -n ${NAMESPACE} -it --profile=sysadmin --image=${IMAGE} -- ${command}`;
}

async function remove() {
  // While a gateway is down, its kernel fallback blocks members that have lost their rules. So its node goes first.
  await awaitRemovers((gateway) => !isReady(gateway), Math.min(DOWN_NODES_MAX_MS, TIMEOUT_MS));
  const isScraped = await retry(Math.min(NOT_READY_MAX_MS, TIMEOUT_MS), retireGateways);
  const retiredMs = Date.now();
  const left = await awaitRemovers(() => true, TIMEOUT_MS);
  if (left.length > 0) {
    process.exitCode = 1;
    console.log(
      'These nodes still have nftables rules, which can block gossip. Run the command for each node that still exists:',
    );
    for (const node of left) console.log(removalCommand(node));
    console.log(`Then: helm uninstall ${RELEASE} -n ${NAMESPACE} --no-hooks`);
    return;
  }
  console.log('The nftables rules were removed on every node.');
  await clearRingObjects().catch((error) =>
    console.log(`Could not clear the GossipRings, so they keep their last status: ${error.message}`),
  );
  if (isScraped) await sleep(Math.max(0, retiredMs + LAST_SCRAPE_MS - Date.now()));
}

await (STEP === 'lower' ? lower() : remove()).catch((error) => {
  process.exitCode = 1;
  console.log(`Ringfence was not uninstalled, and filtering may be off. ${error.message}`);
});
