/**
 * A gateway's write token, which tracks the chart's Secret. The gateway watches the Secret instead of mounting it.
 * Different kubelets update a mounted Secret up to 90 s apart, so after a token change, a newly started gateway could
 * share no token with the others for that long.
 */
import { randomBytes } from 'node:crypto';
import { renameSync, rmSync, writeFileSync } from 'node:fs';
import type { Clock } from '../../base/process/clock.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import type { ApiError } from '../../inputs/kubernetes/api-error.ts';
import { fieldsOf } from '../../inputs/kubernetes/fields.ts';
import { createWatch, type Watch } from '../../inputs/kubernetes/watch.ts';

/** How long a token stays valid after it was replaced. */
export const FORMER_TOKEN_LIFE_MS = 600_000;
/** A client may have to try each of the previous tokens in a separate request. */
export const FORMER_TOKENS_MAX = 8;
/** The maximum length of a token, which must fit in an HTTP header. */
const TOKEN_MAX_CHARACTERS = 4_096;
/** Asks the gateways to generate the token, because a chart that is rendered without a cluster cannot keep one. */
const GENERATE_ANNOTATION = 'ringfence.dev/generate-token';
export const GENERATE_RETRY_MS = 5_000;

interface TokenSecret {
  readonly uid: string;
  readonly resourceVersion: unknown;
  readonly token: string;
  readonly mayGenerate: boolean;
}

export interface GatewayTokenOptions {
  /**
   * The environment variables that the chart's DaemonSet sets. They name the Secret. They also name the file in which
   * the gateway saves the tokens, so that commands in its pod can read them.
   */
  readonly env: NodeJS.ProcessEnv;
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
}

export class GatewayToken {
  readonly #options: GatewayTokenOptions;
  readonly #watch: Watch<TokenSecret> | undefined;
  #current: string;
  /** The previous tokens that are still valid, newest first. */
  #former: readonly { readonly token: string }[] = [];

  constructor(configured: string, options: GatewayTokenOptions) {
    const { env, api, clock, log } = options;
    const { POD_NAMESPACE: namespace, TOKEN_SECRET_NAME: name, TOKEN_SECRET_KEY: key, RINGFENCE_TOKEN = '' } = env;
    this.#options = options;
    this.#current = configured;
    // Watch the Secret only if `admin.writeToken` came from it. A token from any other source stays as configured.
    if (!namespace || !name || !key || configured !== RINGFENCE_TOKEN.trim()) return;
    const source = `the key ${key} of the Secret ${namespace}/${name}`;
    const read = (object: unknown): TokenSecret => {
      const { metadata, data } = fieldsOf(object);
      const token = Buffer.from(String(fieldsOf(data)[key] ?? ''), 'base64')
        .toString()
        .trim();
      const { uid, resourceVersion, annotations } = fieldsOf(metadata);
      const mayGenerate = fieldsOf(annotations)[GENERATE_ANNOTATION] === 'true';
      return { uid: String(uid), resourceVersion, token, mayGenerate };
    };
    const path = `/api/v1/namespaces/${namespace}/secrets`;
    this.#watch = createWatch([{ path, query: { fieldSelector: `metadata.name=${name}` }, read }], {
      api,
      clock,
      onChange: () => {
        if (!this.#watch?.synced()) return;
        const secret = this.#watch.objects().at(-1);
        if (secret?.token === '' && secret.mayGenerate) void this.#fill(secret, `${path}/${name}`, key);
        else this.#take(secret?.token ?? '', source);
      },
      onProblem(why) {
        if (why === undefined) log.info({}, `${source} can be read again`);
        else log.warn({}, `the write token is unchanged, because ${source} cannot be read: ${why}`);
      },
    });
  }

  start(): void {
    this.#share();
    this.#watch?.start();
  }

  stop(): void {
    this.#watch?.stop();
  }

  valid(): readonly string[] {
    return [this.#current, ...this.#former.map(({ token }) => token)];
  }

  /**
   * Writes a token into the empty Secret: the current one if a re-sync has erased it, or else a new one. If several
   * gateways try, the resource version lets only one succeed, and the watch brings its token to all.
   */
  async #fill(secret: TokenSecret, path: string, key: string): Promise<void> {
    const { api, clock, log } = this.#options;
    const token = this.#current || randomBytes(24).toString('hex');
    const body = { metadata: { resourceVersion: secret.resourceVersion }, stringData: { [key]: token } };
    try {
      await api.send('PATCH', path, body);
    } catch (error) {
      const { status, message } = error as ApiError;
      if (status === 409) return;
      log.warn({}, `cannot store a write token: ${message}`);
      clock.after(GENERATE_RETRY_MS, () => {
        if (this.#watch?.objects().at(-1) === secret) void this.#fill(secret, path, key);
      });
    }
  }

  #take(token: string, source: string): void {
    const { clock, log } = this.#options;
    const fault = faultOf(token);
    if (fault !== undefined) {
      const outcome = this.#current === '' ? 'there is no write token' : 'the write token is unchanged';
      log.warn({}, `${outcome}, because ${source} ${fault}`);
    }
    if (fault !== undefined || token === this.#current) return;
    const replaced = { token: this.#current };
    this.#current = token;
    const former = [replaced, ...this.#former].filter((one) => one.token !== '' && one.token !== token);
    this.#former = former.slice(0, FORMER_TOKENS_MAX);
    this.#share();
    clock.after(FORMER_TOKEN_LIFE_MS, () => {
      this.#former = this.#former.filter((one) => one !== replaced);
      this.#share();
    });
    const rest =
      replaced.token === '' ? '' : `; the previous token stays valid for ${FORMER_TOKEN_LIFE_MS / 60_000} more minutes`;
    log.info({}, `loaded a new write token from ${source}${rest}`);
  }

  /**
   * Writes the valid tokens to a file, for commands that someone runs with `kubectl exec`. The environment of such a
   * command still has the token from when the pod started.
   */
  #share(): void {
    const { env, log } = this.#options;
    const file = env['GATEWAY_TOKENS_FILE'];
    if (!file) return;
    try {
      // The gateway's seccomp filter allows writing only to new files.
      rmSync(`${file}.new`, { force: true });
      writeFileSync(`${file}.new`, this.valid().join('\n'), { mode: 0o600, flag: 'wx' });
      renameSync(`${file}.new`, file);
    } catch (error) {
      log.warn(
        {},
        `cannot save the token file, so commands in this pod will need --token after the write token changes: ${(error as Error).message}`,
      );
    }
  }
}

function faultOf(token: string): string | undefined {
  if (token === '') return 'is missing or empty';
  if (token.length > TOKEN_MAX_CHARACTERS) return `has more than ${TOKEN_MAX_CHARACTERS} characters`;
  return /^[!-~]+$/.test(token) ? undefined : 'contains spaces or characters other than printable ASCII';
}
