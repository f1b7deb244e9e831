/** Opens the demo's web UI in the local browser. */
import { spawn } from 'node:child_process';

/**
 * Returns the program that opens a URL on this desktop. Returns undefined if BROWSER is `none`, or if no user would see
 * the window (CI, SSH, or no display).
 */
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
  // Detached, so that Ctrl-C stops the demo but not the browser.
  spawn(opener, [url], { stdio: 'ignore', detached: true })
    .on('error', () => undefined)
    .unref();
}
