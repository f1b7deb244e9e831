/**
 * Serves the web UI (src/report/page). The build compresses the UI's files. Each request reads its file from disk, so a
 * fence keeps none of them in memory.
 */
import { readFile } from 'node:fs/promises';
import { gunzipSync } from 'node:zlib';
import { type AdminRequest, type AdminResponse, failure } from './http.ts';

const FOLDER = import.meta.url.endsWith('.ts') ? '../../../dist/page' : './page';

const TYPES = { 'index.html': 'text/html', 'page.js': 'text/javascript', 'page.css': 'text/css' } as const;

/**
 * The Content Security Policy. Anyone on the network can choose the names and labels that the web UI shows. So the
 * policy requires Trusted Types, which make a browser refuse to turn any string into markup.
 */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  'img-src data:',
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join('; ');

/** Whether the client is a browser. Browsers request HTML explicitly, while curl and other programs accept any type. */
export function wantsPage({ headers }: AdminRequest): boolean {
  return accepts(headers.accept, 'text/html');
}

export async function pageFile(name: keyof typeof TYPES, { headers }: AdminRequest): Promise<AdminResponse> {
  let packed: Buffer;
  try {
    packed = await readFile(new URL(`${FOLDER}/${name}.gz`, import.meta.url));
  } catch (error) {
    return failure(500, `cannot read dist/page/${name}.gz: ${(error as NodeJS.ErrnoException).code}`);
  }
  const answer = { status: 200, contentType: `${TYPES[name]}; charset=utf-8` };
  const policy = { 'content-security-policy': POLICY };
  return accepts(headers['accept-encoding'], 'gzip')
    ? { ...answer, body: '', bytes: packed, headers: { ...policy, 'content-encoding': 'gzip' } }
    : { ...answer, body: gunzipSync(packed).toString(), headers: policy };
}

/** Whether a header such as Accept lists `value` with a weight above 0. */
function accepts(header: string | undefined, value: string): boolean {
  return (header ?? '').split(',').some((entry) => {
    const [name, ...parameters] = entry.split(';').map((part) => part.trim().toLowerCase());
    return name === value && !parameters.some((parameter) => /^q=0(\.0*)?$/.test(parameter));
  });
}
