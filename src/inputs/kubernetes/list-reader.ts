/**
 * Parses a list response one object at a time, as the response arrives. Ringfence keeps only a small part of each pod.
 * Parsing thousands of pods at once would hold the whole list in memory, as both text and objects, and Node.js does not
 * release that memory afterwards.
 */

/** The JSON nesting depth of the objects in a list's `items` array. */
const OBJECT_DEPTH = 3;

const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_LIST = 0x5b;
const CLOSE_LIST = 0x5d;
const OPEN = 0x7b;
const CLOSE = 0x7d;

export interface ListReader {
  /**
   * Parses the next chunk of the response, and returns how many bytes are still buffered. Throws a SyntaxError if an
   * object is not valid JSON.
   */
  push(chunk: Buffer): number;
  /**
   * Returns the parsed response, with each object in `items` replaced by 0. The objects themselves have already been
   * passed to `take`. Throws a SyntaxError if the response is not valid JSON.
   */
  end(): unknown;
}

export function createListReader(take: (object: unknown) => void): ListReader {
  let frame = '';
  /** The bytes received so far for the object that is being read. */
  let object: Buffer[] = [];
  let depth = 0;
  let isText = false;
  let isEscaped = false;
  return {
    push(chunk) {
      let from = 0;
      for (let at = 0; at < chunk.length; at++) {
        const byte = chunk[at];
        if (isEscaped) isEscaped = false;
        else if (isText) {
          if (byte === QUOTE) isText = false;
          else if (byte === BACKSLASH) isEscaped = true;
        } else if (byte === QUOTE) isText = true;
        else if (byte === OPEN || byte === OPEN_LIST) {
          depth++;
          if (depth !== OBJECT_DEPTH) continue;
          frame += chunk.toString('latin1', from, at);
          from = at;
        } else if (byte === CLOSE || byte === CLOSE_LIST) {
          depth--;
          if (depth !== OBJECT_DEPTH - 1) continue;
          object.push(chunk.subarray(from, at + 1));
          from = at + 1;
          take(JSON.parse(Buffer.concat(object).toString('utf8')));
          object = [];
          frame += '0';
        }
      }
      if (depth >= OBJECT_DEPTH) object.push(chunk.subarray(from));
      else frame += chunk.toString('latin1', from);
      return object.reduce((bytes, { length }) => bytes + length, frame.length);
    },
    end: () => JSON.parse(frame),
  };
}
