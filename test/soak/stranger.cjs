// stranger.cjs ADDRESS: knocks at a gossip port with the label of another cluster, by datagrams and connections, until its input ends.
const dgram = require('node:dgram');
const net = require('node:net');

const [address] = process.argv.slice(2);
const PORT = 7946;
/** Far below the rate at which the flood guard drops packets uncounted. */
const DATAGRAM_EVERY_MS = 50;
const CONNECTION_EVERY_MS = 500;
let knocks = 0;

/** A label header and the first byte of a message. The label keeps changing, so that whatever remembers labels must forget them too. */
function frame(type) {
  const label = `stranger-${Math.floor(knocks++ / 10)}`;
  return Buffer.concat([Buffer.of(244, label.length), Buffer.from(label), Buffer.of(type, 0x80)]);
}

const socket = dgram.createSocket('udp4');
const timers = [
  setInterval(() => socket.send(frame(0), PORT, address), DATAGRAM_EVERY_MS),
  setInterval(() => {
    const connection = net.connect(PORT, address).on('error', () => {});
    connection.resume().end(frame(6));
  }, CONNECTION_EVERY_MS),
];
process.stdin.resume().on('end', () => {
  for (const timer of timers) clearInterval(timer);
  setTimeout(() => socket.close(), DATAGRAM_EVERY_MS);
});
