/** Opens the demo's page in the browser of whoever sits at this machine. */
import { spawn } from 'node:child_process';

/** The program that opens a URL on this desktop. Undefined where nobody would see the window, or BROWSER is `none`. */
export function openerFor(platform: NodeJS.Platform, env: NodeJS.ProcessEnv): string | undefined {
  const { BROWSER, CI, SSH_CONNECTION, DISPLAY, WAYLAND_DISPLAY } = env;
  if (BROWSER === 'none' || CI || SSH_CONNECTION) return undefined;
  if (platform === 'darwin') return 'open';
  if (platform === 'win32') return 'explorer';
  return DISPLAY || WAYLAND_DISPLAY ? 'xdg-open' : undefined;
}

/** A failure is not reported, because the URL is printed anyway. */
export function openBrowser(url: string): void {
  const opener = openerFor(process.platform, process.env);
  if (opener === undefined) return;
  // Detached, so that Ctrl-C ends the demo and leaves the browser.
  spawn(opener, [url], { stdio: 'ignore', detached: true })
    .on('error', () => undefined)
    .unref();
}
