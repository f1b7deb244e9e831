/**
 * The software bill of materials of a release, as CycloneDX 1.6. `npm sbom` cannot make it: it lists what is installed and not what is
 * bundled, and writes the present time and a random serial number.
 */
import type { Shipped } from './packages.ts';

export interface Release {
  readonly version: string;
  readonly license: string;
  readonly commit: string;
  /** The time of the commit. */
  readonly date: Date;
  /** The hash of the package's archive, as hex. */
  readonly sha256: string;
}

export function sbomOf(release: Release, packages: readonly Shipped[]): object {
  const { version, license, commit, date, sha256 } = release;
  const own = `ringfence@${version}`;
  return {
    $schema: 'http://cyclonedx.org/schema/bom-1.6.schema.json',
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    serialNumber: `urn:uuid:${uuidOf(sha256)}`,
    version: 1,
    metadata: {
      timestamp: date.toISOString(),
      // It has no package URL, because that would name a package of the npm registry.
      component: {
        'bom-ref': own,
        type: 'application',
        name: 'ringfence',
        version,
        licenses: [{ expression: license }],
        hashes: [{ alg: 'SHA-256', content: sha256 }],
        properties: [{ name: 'ringfence:commit', value: commit }],
      },
    },
    components: packages.map(componentOf),
    dependencies: [
      { ref: own, dependsOn: packages.filter((one) => one.isDirect).map((one) => one.folder) },
      ...packages.map((one) => ({ ref: one.folder, dependsOn: one.needs })),
    ],
  };
}

function componentOf({ name, version, integrity, license, folder, isBundled }: Shipped): object {
  const [, bits, hash] = /^sha(256|384|512)-(\S+)$/.exec(integrity) ?? [];
  if (hash === undefined) throw new Error(`the lock file has no SHA-2 hash of ${name}`);
  return {
    'bom-ref': folder,
    type: 'library',
    name,
    version,
    scope: isBundled ? 'required' : 'optional',
    purl: `pkg:npm/${name.replace('@', '%40')}@${encodeURIComponent(version)}`,
    licenses: license === undefined ? [] : [{ expression: license }],
    // The hash of its archive in the registry.
    hashes: [{ alg: `SHA-${bits}`, content: Buffer.from(hash, 'base64').toString('hex') }],
  };
}

/** A UUID made of a hash. Its version is 8, which leaves the other bits to the application (RFC 9562). */
function uuidOf(hex: string): string {
  return hex.replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, '$1-$2-8$3-8$4-$5');
}
