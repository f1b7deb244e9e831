import t from 'tap';
import { allWithProgram, execProgram, withProgram } from '../../../src/report/findings/commands.ts';

const EXEC = execProgram('system', 'fence');
const PLUGIN = "kubectl ringfence --context '$&'";

t.test('a command for the whole ring gets the program of its reader', async (t) => {
  for (const command of ['rejoin --ring a', 'stage accept --fleet --force --ring a']) {
    const inGossipRing = withProgram(`Run "ringfence ${command}".`, EXEC);
    t.equal(inGossipRing, `Run "kubectl exec -n system ds/fence -- ringfence ${command}".`);
    t.equal(withProgram(inGossipRing, EXEC), inGossipRing);
    t.strictSame(allWithProgram({ texts: [inGossipRing], count: 1 }, PLUGIN), {
      texts: [`Run "${PLUGIN} ${command}".`],
      count: 1,
    });
  }
});

t.test("a kubectl command is not said to run in a gateway's pod", async (t) => {
  t.equal(withProgram("Run this in any gateway's pod:", PLUGIN), 'Run this:');
});

t.test("a command for one gateway goes to the plugin's cluster", async (t) => {
  const text = 'kubectl exec -n system POD -- ringfence stage accept --force';
  const wanted = "kubectl --context '$&' exec -n system POD -- ringfence stage accept --force";
  for (const program of [PLUGIN, `${PLUGIN} -n system --release fence`]) t.equal(withProgram(text, program), wanted);
  for (const program of [EXEC, 'kubectl ringfence -n system']) t.equal(withProgram(text, program), text);
});

t.test('other commands stay as they are', async (t) => {
  for (const text of [
    '"ringfence stage accept --force --ring a" on node b',
    'ringfence check',
    'kubectl ringfence rejoin ',
  ])
    t.equal(withProgram(text, EXEC), text);
});
