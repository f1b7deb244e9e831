/** A command, or lines of configuration, with a button that copies them. */
import type { VNode } from 'preact';
import { useRef, useState } from 'preact/hooks';

const OUTCOME_SHOWN_MS = 2_000;

export function Command({ text }: { readonly text: string }): VNode {
  const code = useRef<HTMLElement>(null);
  const [outcome, setOutcome] = useState<string>();
  const onClick = async () => {
    setOutcome(code.current !== null && (await copy(code.current)) ? 'Copied' : 'Press Ctrl+C');
    setTimeout(() => setOutcome(undefined), OUTCOME_SHOWN_MS);
  };
  return (
    <div class="command">
      {/* Each word has its own span, so that lines do not break in the middle of a flag. */}
      <code ref={code}>
        {text.split(/(\s+)/).map((part, i) => (i % 2 === 0 ? <span key={part}>{part}</span> : part))}
      </code>
      <button type="button" aria-label={outcome ?? `Copy: ${text}`} onClick={onClick}>
        {outcome ?? 'Copy'}
      </button>
    </div>
  );
}

async function copy(element: HTMLElement): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(element.textContent);
    return true;
  } catch {
    // Over plain HTTP, browsers offer the clipboard API only on localhost. So fall back to selecting the text and
    // copying it.
    getSelection()?.selectAllChildren(element);
    return document.execCommand('copy');
  }
}
