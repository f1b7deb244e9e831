// A stand-in for the Kubernetes API server, on loopback: lists and watches objects. A PUT of /pods, /services or /endpointslices replaces
// those; the last two are refused until their first PUT. The real one is in test/inputs/kubernetes. Run as `node -e`, so that any user may.
const http = require('node:http');

let version = 1;
const createKind = () => ({ objects: new Map(), changes: [], watchers: new Set() });
const kinds = { pods: createKind(), namespaces: createKind() };
const tell = (response, type, object) => response.write(`${JSON.stringify({ type, object })}\n`);

function change({ changes, watchers }, type, object) {
  const changed = { ...object, metadata: { ...object.metadata, resourceVersion: String(++version) } };
  changes.push({ type, object: changed, version });
  for (const response of watchers) tell(response, type, changed);
  return changed;
}

function replace(kind, wanted) {
  const next = new Map();
  for (const one of wanted) {
    const { uid } = one.metadata;
    const known = kind.objects.get(uid);
    if (known?.text === JSON.stringify(one)) next.set(uid, known);
    else next.set(uid, { text: JSON.stringify(one), object: change(kind, known ? 'MODIFIED' : 'ADDED', one) });
  }
  for (const [uid, { object }] of kind.objects) if (!next.has(uid)) change(kind, 'DELETED', object);
  kind.objects = next;
}

replace(kinds.namespaces, [{ metadata: { uid: 'ns-default', name: 'default' } }]);

const server = http.createServer((request, response) => {
  const url = new URL(request.url, 'http://api');
  const name = url.pathname.split('/').at(-1);
  if (request.method === 'PUT') {
    let body = '';
    request.on('data', (chunk) => (body += chunk));
    request.on('end', () => {
      kinds[name] ??= createKind();
      replace(kinds[name], JSON.parse(body));
      response.end('ok');
    });
    return;
  }
  if (kinds[name] === undefined) {
    response.writeHead(403).end(JSON.stringify({ message: `${name} is forbidden` }));
    return;
  }
  const { objects, changes, watchers } = kinds[name];
  if (url.searchParams.get('watch') === 'true') {
    response.flushHeaders();
    const from = Number(url.searchParams.get('resourceVersion'));
    for (const one of changes) if (one.version > from) tell(response, one.type, one.object);
    watchers.add(response);
    response.on('close', () => watchers.delete(response));
    return;
  }
  const items = [...objects.values()].map(({ object }) => object);
  response.end(JSON.stringify({ metadata: { resourceVersion: String(version) }, items }));
});
server.listen(Number(process.env.PORT), '127.0.0.1', () => process.stdout.write('up\n'));
