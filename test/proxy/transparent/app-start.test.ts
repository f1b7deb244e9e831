import t from 'tap';
import { START_POLL, watchAppStart } from '../../../src/proxy/transparent/app-start.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

function setUp() {
  const clock = createFakeClock();
  const port = { isClosed: true, polls: 0, starts: 0 };
  const isClosedNow = () => {
    port.polls++;
    return port.isClosed;
  };
  return { clock, port, watch: watchAppStart(clock, isClosedNow, () => port.starts++) };
}

t.test('each start of the app is noticed at the next poll', async (t) => {
  const { clock, port, watch } = setUp();
  for (const starts of [1, 2]) {
    port.isClosed = true;
    watch.note(true);
    await clock.pass(10 * START_POLL.everyMs);
    t.equal(port.starts, starts - 1);
    port.isClosed = false;
    await clock.pass(START_POLL.everyMs);
    t.equal(port.starts, starts);
    t.equal(clock.planned(), 0);
    watch.note(false);
  }
});

t.test('the polls end if the app never opens its port', async (t) => {
  const { clock, port, watch } = setUp();
  for (let checks = 0; checks < 3; checks++) {
    watch.note(true);
    await clock.pass(START_POLL.max * START_POLL.everyMs);
  }
  t.equal(port.polls, START_POLL.max);
});

t.test('they also end if a regular check finds the app, or if the fence stops', async (t) => {
  const { clock, watch } = setUp();
  watch.note(true);
  watch.note(false);
  t.equal(clock.planned(), 0);
  watch.note(true);
  watch.stop();
  t.equal(clock.planned(), 0);
});
