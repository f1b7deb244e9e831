/**
 * Redraws the screen of `ringfence watch` on events, key presses and resizes, and always restores the terminal on exit.
 */
import { emitKeypressEvents, type Key } from 'node:readline';
import { monotonicNow } from '../../../base/process/clock.ts';
import { Screen } from '../../../base/terminal/screen.ts';
import { styleOf } from '../../../base/terminal/style.ts';
import type { Update } from '../client/events.ts';
import { afterKey, frameOf, type Known, START } from './frame.ts';

/** Calling `quit` must end the iteration of `source`. */
export async function showLive(source: AsyncIterable<Update>, quit: () => void): Promise<void> {
  const screen = new Screen(process.stdout, styleOf(process.stdout).hasColour);
  let known: Known | undefined;
  let place = START;
  let serverNowMs = monotonicNow();
  const redraw = () => {
    if (known === undefined) return;
    const frame = frameOf(known, place, screen.size());
    place = frame.place;
    screen.show(frame.lines);
  };
  const release = holdTerminal(screen, redraw, quit, (key) => {
    if (known !== undefined) place = afterKey(key, place, known.overview, screen.size());
    redraw();
  });
  try {
    for await (const update of source) {
      if (update.kind === 'time') serverNowMs = update.nowMs;
      if (update.kind === 'overview') known = { overview: update.overview, nowMs: serverNowMs, lost: undefined };
      else if (known !== undefined)
        known = { ...known, ...(update.kind === 'lost' ? { lost: update.why } : { nowMs: serverNowMs }) };
      redraw();
    }
  } finally {
    known = undefined;
    release();
  }
}

/** Reads single key presses, and handles resizes and job control. Returns a function that restores the terminal. */
function holdTerminal(screen: Screen, redraw: () => void, quit: () => void, onKey: (key: string) => void): () => void {
  const keyboard = process.stdin.isTTY ? process.stdin.on('error', quit) : undefined;
  const take = () => {
    keyboard?.setRawMode(true);
    screen.forget();
    redraw();
  };
  const release = () => {
    screen.close();
    keyboard?.setRawMode(false);
  };
  /** Suspends the process, and returns when it is resumed. A `pid` of 0 suspends the whole process group. */
  const suspend = (pid: number) => {
    release();
    process.off('SIGTSTP', onStop).kill(pid, 'SIGTSTP');
    process.on('SIGTSTP', onStop);
    take();
  };
  const onStop = () => suspend(process.pid);
  // In raw mode, the terminal does not turn Ctrl-C or Ctrl-Z into signals.
  keyboard?.on('keypress', (_: unknown, { name = '', ctrl = false }: Key) => {
    const key = ctrl ? `^${name}` : name;
    if (['q', '^c', '^d'].includes(key)) quit();
    else if (key === '^z' && process.platform !== 'win32') suspend(0);
    else if (key === '^l') take();
    else onKey(key);
  });
  if (keyboard !== undefined) emitKeypressEvents(keyboard);
  process.stdout.on('resize', take);
  process.on('SIGTSTP', onStop).on('exit', release);
  take();
  return release;
}
