/**
 * Offers two ways to move a ring to its next stage: a command to copy, and a form. The form keeps the admin API's write
 * token only in memory.
 */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { ErrorResponse, NextStep, RingChange } from '../../admin/overview/model.ts';
import { Command } from '../parts/command.tsx';

const ANSWER_TIMEOUT_MS = 30_000;

interface AdvanceProps {
  readonly next: NextStep | null;
  /** Whether advancing is the ring's next action. If not, the command and the form are collapsed. */
  readonly isNextAction: boolean;
  readonly takesToken: boolean;
  /**
   * Whether the connection to the server is live. The form requires a live connection. Without one, `next` may be out
   * of date, and could even be below the ring's current stage.
   */
  readonly isLive: boolean;
}

interface Outcome {
  readonly kind: 'waiting' | 'done' | 'failed';
  readonly text: string;
}

export function Advance({ next, isNextAction, takesToken, isLive }: AdvanceProps): VNode {
  const [token, setToken] = useState('');
  const [outcome, setOutcome] = useState<Outcome>();
  const onSubmit = async (event: Event) => {
    event.preventDefault();
    if (next === null || outcome?.kind === 'waiting') return;
    setOutcome({ kind: 'waiting', text: 'Changing the stage…' });
    const answer = await requestStage(next, token.trim());
    // Clear the token, so that a second click does not advance another stage.
    if (answer.kind === 'done') setToken('');
    setOutcome(answer);
  };
  return (
    <div class="advance">
      {next !== null && (
        <details open={isNextAction}>
          <summary>How to advance to {next.to}</summary>
          <p class="aside soft">{(next.viaGossipRing ?? next).lead}</p>
          <Command text={(next.viaGossipRing ?? next).command} />
          {takesToken && (
            <form onSubmit={onSubmit}>
              <label>
                Or enter the write token to advance from here
                <input
                  type="password"
                  autocomplete="off"
                  value={token}
                  onInput={({ currentTarget }) => setToken(currentTarget.value)}
                />
              </label>
              <button type="submit" disabled={token.trim() === '' || !isLive}>
                Advance to {next.to}
              </button>
            </form>
          )}
        </details>
      )}
      <p role="status" class={outcome?.kind === 'failed' ? 'aside foreign' : 'aside'}>
        {outcome?.text}
      </p>
    </div>
  );
}

/** Either an error for the whole request, or a result for each fence of the ring, or neither for a single fence. */
type StageResponse = Partial<ErrorResponse & RingChange>;

async function requestStage({ to, request }: NextStep, token: string): Promise<Outcome> {
  if (!/^[!-~]+$/.test(token)) return { kind: 'failed', text: 'The token must be printable ASCII without spaces.' };
  try {
    const response = await fetch('api/v1/stage', {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: `Bearer ${token}` },
      body: JSON.stringify(request),
      signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS),
    });
    const refusal = refusalOf(
      response,
      await response.json().catch(() => ({ error: `HTTP ${response.status}, and the response is not JSON` })),
    );
    if (refusal !== undefined) return { kind: 'failed', text: refusal };
    return { kind: 'done', text: `Advanced to ${to} here. Fences on other nodes or hosts were not changed.` };
  } catch {
    return { kind: 'failed', text: 'No response. Check the list of stages to see whether the stage has changed.' };
  }
}

function refusalOf({ ok, status }: Response, { error, fences }: StageResponse): string | undefined {
  if (!ok || error !== undefined) return `Refused: ${error ?? `HTTP ${status}`}`;
  if (fences === undefined) return undefined;
  if (fences.length === 0) return 'This ring no longer has a fence here.';
  const refusals = fences.flatMap((row) => (row.error === undefined ? [] : `${row.fence}: ${row.error}`));
  return refusals.length === 0
    ? undefined
    : [`Refused by ${refusals.length} of ${fences.length} fences:`, ...refusals].join('\n');
}
