/** Shows datagrams to a filter without a socket. filter.test.ts compares the interpreter's verdicts with the kernel's. */
import * as interpreter from '../../../src/proxy/flood/interpreter.ts';

/** A datagram as the filter of a UDP socket sees it. */
export interface Seen {
  readonly payload: Uint8Array;
  /** 4 or 16 bytes. */
  readonly source: Uint8Array;
  readonly interfaceIndex: number;
  /** The random number that the kernel would have drawn. */
  readonly random: number;
}

export function letsIn(program: Buffer, { payload, source, interfaceIndex, random }: Seen): boolean {
  return interpreter.letsIn(interpreter.wordsOf(program), {
    memory: Buffer.concat([source, payload]),
    ...{ sourceAt: 0, isIpv4: source.length === 4, payloadAt: source.length, payloadBytes: payload.length },
    ...{ interfaceIndex, random: () => random },
  });
}
