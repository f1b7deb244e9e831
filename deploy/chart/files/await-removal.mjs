// Runs before `helm uninstall` deletes the gateways. It tells them to release all pods, and waits until the nftables
// rules are gone on every gateway's node. It lists the nodes where rules remain, because those would block new members.
import { readFileSync } from 'node:fs';

const { KUBERNETES_SERVICE_HOST, KUBERNETES_SERVICE_PORT, NAMESPACE, RELEASE, NAME, IMAGE, NETNS_DIR, SECONDS, RINGFENCE_TOKEN } =
  process.env;
const POLL_MS = 500;
const ANSWER_MAX_MS = 10_000;
const inUrl = (address) => (address.includes(':') ? `[${address}]` : address);

async function ask(url, token, options) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const answer = await fetch(url, { ...options, headers, signal: AbortSignal.timeout(ANSWER_MAX_MS) });
  if (!answer.ok) throw new Error(`${url} returned HTTP ${answer.status}`);
  return answer.json();
}

function askApi(path, options) {
  const server = `https://${inUrl(KUBERNETES_SERVICE_HOST)}:${KUBERNETES_SERVICE_PORT}`;
  const token = readFileSync('/var/run/secrets/kubernetes.io/serviceaccount/token', 'utf8').trim();
  return ask(`${server}${path}`, token, options);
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
  spec.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms[0].matchFields?.[0].values[0];

/** The names of nodes whose rules are still there. */
async function findLeft() {
  const done = new Set((await podsOf('ringfence-remover')).filter(isReady).map(({ spec }) => spec.nodeName));
  const nodes = new Set((await podsOf('ringfence')).flatMap((pod) => nodeOf(pod) ?? []));
  return [...nodes].filter((node) => !done.has(node));
}

/** Stops the gateways from installing rules in new pods. A gateway that does not respond is usually down. */
async function retireGateways() {
  const addresses = (await podsOf('ringfence')).flatMap(({ status }) => status.podIP ?? []);
  const urls = addresses.map((address) => `http://${inUrl(address)}:9746/api/v1/retire`);
  await Promise.allSettled(urls.map((url) => ask(url, RINGFENCE_TOKEN, { method: 'POST', body: '{}' })));
}

async function awaitRemoval() {
  const endMs = Date.now() + Number(SECONDS) * 1_000;
  let haveRetired = false;
  for (;;) {
    try {
      if (!haveRetired) await retireGateways();
      haveRetired = true;
      const left = await findLeft();
      if (left.length === 0 || Date.now() > endMs) return left;
    } catch (error) {
      if (Date.now() > endMs) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** Deletes the GossipRings, whose status would go stale. If a user has set a spec, only the status is cleared. */
async function clearRingObjects() {
  const lease = await askApi(`/apis/coordination.k8s.io/v1/namespaces/${NAMESPACE}/leases/${NAME}`);
  const api = '/apis/ringfence.dev/v1alpha1';
  for (const { status, ...object } of (await askApi(`${api}/gossiprings`)).items) {
    if (status?.installation !== lease.metadata.uid) continue;
    const { namespace, name, resourceVersion } = object.metadata;
    const path = `${api}/namespaces/${namespace}/gossiprings/${name}`;
    if (Object.keys(object.spec ?? {}).length > 0) await askApi(`${path}/status`, { method: 'PUT', body: JSON.stringify(object) });
    else await askApi(path, { method: 'DELETE', body: JSON.stringify({ preconditions: { resourceVersion } }) });
  }
}

const left = await awaitRemoval();
if (left.length === 0) {
  console.log('The nftables rules were removed on every node.');
  await clearRingObjects().catch((error) => console.log(`Could not clear the GossipRings, so they keep their last status: ${error.message}`));
} else {
  process.exitCode = 1;
  console.log('These nodes still have nftables rules, which can block gossip. Run the command for each node that still exists:');
  const remove = `ringfence gateway --remove --netns /host${NETNS_DIR}`;
  for (const node of left) console.log(`kubectl debug node/${node} -n ${NAMESPACE} -it --profile=sysadmin --image=${IMAGE} -- ${remove}`);
  console.log(`Then: helm uninstall ${RELEASE} -n ${NAMESPACE} --no-hooks`);
}
