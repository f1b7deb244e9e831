/** `dashboard`: forwards a gateway's web UI to a port on loopback, and opens it in a browser. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { startPortForward } from '../check/port-forward.ts';
import { openBrowser } from '../demo/browser.ts';
import { describeCluster, resolveCluster } from './context.ts';
import type { PluginFlags } from './gateway-commands.ts';
import { describeGateway, Gateways } from './gateways.ts';
import { findInstallation } from './installation.ts';
import { note, pluginError } from './messages.ts';
import { ADMIN_PORT, portForwardProbe } from './probe.ts';
import { onlyRing } from './rings.ts';

export interface DashboardFlags extends PluginFlags {
  readonly port?: number;
  readonly open: boolean;
}

/** Runs until the user interrupts it. Rejects with a CliError if the port-forward fails. */
export async function dashboard(flags: DashboardFlags): Promise<never> {
  const cluster = await resolveCluster(flags);
  const { candidates } = await findInstallation(cluster, flags);
  const gateways = new Gateways(cluster, candidates, portForwardProbe(cluster));
  const first = await gateways.findAny();
  const ring = flags.ring ?? onlyRing(first.overview);
  const gateway = ring === undefined ? first : await gateways.findWith({ ring }, first);

  const request = { pod: gateway.pod, port: ADMIN_PORT, localPort: flags.port };
  const forward = await startPortForward(cluster, request, SYSTEM_CLOCK).catch(({ message }: Error) => {
    throw pluginError(
      `cannot start the port-forward${flags.port === undefined ? '' : '. Try another --port'}: ${message}`,
    );
  });
  const query = flags.ring === undefined ? '' : `?ring=${encodeURIComponent(flags.ring)}`;
  const url = `http://127.0.0.1:${forward.localPort}/${query}`;
  note(`Using ${describeCluster(cluster)}, ${describeGateway(gateway.pod)}. Press Ctrl-C to stop.`);
  gateways.noteSkipped(gateway);
  process.stdout.write(`${url}\n`);
  if (flags.open && process.stdout.isTTY) openBrowser(url);

  const why = await forward.closed;
  throw pluginError(
    `lost the connection to ${describeGateway(gateway.pod)} (${why}). Run the command again to use another gateway`,
  );
}
