import type { Cut, DataPath, NotReady, OpenCounts } from '../../../src/proxy/contract.ts';

/** A data path that forwards nothing. A test sets what it reports, and reads what the fence has told it. */
export class MockPath implements DataPath {
  readonly engine = 'linux';
  state: 'new' | 'open' | 'draining' | 'stopped' = 'new';
  openStreams = 0;
  isAppListening = true;
  listenerId = '1';
  hasKernelFallback = true;
  isSharedWithGateway = false;
  /** Why test traffic does not get through the nftables rules. */
  rulesProblem: string | undefined;
  startError: Error | undefined;
  /** The addresses whose queued frames the fence has released. */
  readonly released: (string | undefined)[] = [];

  async start(): Promise<void> {
    if (this.startError !== undefined) throw this.startError;
    this.state = 'open';
  }

  async drain(): Promise<void> {
    this.state = 'draining';
  }

  async stop(): Promise<Cut> {
    this.state = 'stopped';
    return { streams: this.openStreams, sessions: 0 };
  }

  counts(): OpenCounts {
    return { sessions: 0, sessionEvictions: 0, streamsInbound: 0, streamsOutbound: this.openStreams, waitingFrames: 0 };
  }

  appUp(): boolean {
    return this.isAppListening;
  }

  isPortClosed(): boolean {
    return !this.isAppListening;
  }

  appListenerId(): string | undefined {
    return this.isAppListening ? this.listenerId : undefined;
  }

  hasHold(): boolean {
    return this.hasKernelFallback;
  }

  async hasSecondGateway(): Promise<boolean> {
    return this.isSharedWithGateway;
  }

  async proveRules(): Promise<string | undefined> {
    return this.rulesProblem;
  }

  async notReady(): Promise<NotReady> {
    return { path: [], app: [] };
  }

  answered(address?: string): void {
    this.released.push(address);
  }

  async rulesChanged(): Promise<void> {}

  payloadRulesChanged(): void {}

  floodGuard(): undefined {
    return undefined;
  }

  counterBuffers(): readonly ArrayBufferLike[] {
    return [];
  }
}
