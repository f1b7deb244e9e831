// A stand-in for the Kubernetes API server, on loopback: lists and watches pods and namespaces, which a PUT of /pods replaces. The real one is in
// test/kubernetes. Run as `node -e`, so that any user may.
const http = require('node:http');

let version = 1;
let pods = new Map();
const changes = [];
const watchers = new Set();
const namespaces = [{ metadata: { uid: 'ns-default', name: 'default', resourceVersion: '1' } }];
const tell = (response, type, object) => response.write(`${JSON.stringify({ type, object })}\n`);

function change(type, object) {
  const changed = { ...object, metadata: { ...object.metadata, resourceVersion: String(++version) } };
  changes.push({ type, object: changed, version });
  for (const response of watchers) tell(response, type, changed);
  return changed;
}

function replace(wanted) {
  const next = new Map();
  for (const pod of wanted) {
    const { uid } = pod.metadata;
    const known = pods.get(uid);
    if (known?.text === JSON.stringify(pod)) next.set(uid, known);
    else next.set(uid, { text: JSON.stringify(pod), object: change(known ? 'MODIFIED' : 'ADDED', pod) });
  }
  for (const [uid, { object }] of pods) if (!next.has(uid)) change('DELETED', object);
  pods = next;
}

const server = http.createServer((request, response) => {
  const url = new URL(request.url, 'http://api');
  if (request.method === 'PUT') {
    let body = '';
    request.on('data', (chunk) => (body += chunk));
    request.on('end', () => {
      replace(JSON.parse(body));
      response.end('ok');
    });
    return;
  }
  const isPods = url.pathname.endsWith('/pods');
  if (url.searchParams.get('watch') === 'true') {
    response.flushHeaders();
    if (!isPods) return;
    const from = Number(url.searchParams.get('resourceVersion'));
    for (const one of changes) if (one.version > from) tell(response, one.type, one.object);
    watchers.add(response);
    response.on('close', () => watchers.delete(response));
    return;
  }
  const items = isPods ? [...pods.values()].map(({ object }) => object) : namespaces;
  response.end(JSON.stringify({ metadata: { resourceVersion: String(version) }, items }));
});
server.listen(Number(process.env.PORT), '127.0.0.1', () => process.stdout.write('up\n'));
