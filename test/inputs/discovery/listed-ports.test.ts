import t from 'tap';
import { PortListing } from '../../../src/inputs/discovery/listed-ports.ts';

const listing = new PortListing([
  { address: '10.0.0.1', port: 21_111 },
  { address: '10.0.0.2', port: 23_333 },
  { address: '10.0.0.2', port: 22_222 },
  { address: 'FD00:0::3', port: 24_444 },
]);

t.test('each address has its own port', async (t) => {
  t.equal(listing.gossipPortAt('fd00::3', [21_111]), 24_444);
  t.equal(listing.gossipPortAt('10.0.0.9', [21_111]), undefined);
});

t.test('of several ports at one address, a configured one takes precedence', async (t) => {
  t.equal(listing.gossipPortAt('10.0.0.2', [21_111, 23_333]), 23_333);
  t.equal(listing.gossipPortAt('10.0.0.2', [21_111]), 22_222);
});

t.test('the SRV records of another service give no gossip port', async (t) => {
  t.equal(listing.gossipPortAt('10.0.0.1', [7946]), undefined);
});
