/**
 * One end of a push/pull, which sends the bytes of a file.
 *   large-state-peer.cjs app PORT ANSWER RECEIVED      responds to each request, and saves the last one in RECEIVED
 *   large-state-peer.cjs peer ADDRESS:PORT REQUEST     makes one exchange for each line of input, and prints its ms
 */
const { readFileSync, writeFileSync } = require('node:fs');
const { connect, createServer } = require('node:net');
const { createInterface } = require('node:readline');

const [role, at, file, receivedFile] = process.argv.slice(2);
const message = readFileSync(file);
/** Fences also send their own small queries. */
const LARGE_BYTES = 100_000;

function whenRead(socket, then) {
  const chunks = [];
  socket.on('data', (chunk) => chunks.push(chunk));
  socket.on('end', () => then(Buffer.concat(chunks)));
}

function respond(socket) {
  socket.on('error', () => socket.destroy());
  whenRead(socket, (request) => {
    if (request.length < LARGE_BYTES) return socket.end();
    writeFileSync(receivedFile, request);
    return socket.end(message);
  });
}

function exchange() {
  const [host, port] = at.split(':');
  const startMs = performance.now();
  whenRead(connect({ host, port, allowHalfOpen: true }).end(message), (answer) => {
    if (answer.length < LARGE_BYTES) throw new Error(`the response has only ${answer.length} bytes`);
    process.stdout.write(`${performance.now() - startMs}\n`);
  });
}

if (role === 'app') createServer({ allowHalfOpen: true }, respond).listen(at, () => process.stdout.write('up\n'));
else createInterface({ input: process.stdin }).on('line', exchange);
