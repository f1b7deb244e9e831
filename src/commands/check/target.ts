/**
 * Builds the kubectl and helm flags that select the user's Kubernetes cluster. The check adds them to the commands that
 * it runs or prints.
 */

import { shellWord } from '../../core/protocol/codec/text.ts';

export interface Target {
  readonly kubeconfig?: string | undefined;
  readonly context?: string | undefined;
}

const CONTEXT_FLAGS = { kubectl: '--context', helm: '--kube-context' } as const;

export function flagsFor(program: keyof typeof CONTEXT_FLAGS, { kubeconfig, context }: Target): readonly string[] {
  return [
    ...(kubeconfig === undefined ? [] : ['--kubeconfig', kubeconfig]),
    ...(context === undefined ? [] : [CONTEXT_FLAGS[program], context]),
  ];
}

/** Returns the program and its flags, quoted for use in a printed command. */
export function commandFor(program: keyof typeof CONTEXT_FLAGS, target: Target): string {
  return [program, ...flagsFor(program, target)].map(shellWord).join(' ');
}
