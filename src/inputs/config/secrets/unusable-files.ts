/** Checks that a fence's key and certificate files can be loaded, without starting the fence. */
import type { FenceConfig } from '../resolve.ts';
import { openCertificates } from './certificates.ts';
import { openGossipKeys } from './keys.ts';
import type { FileError } from './watched-files.ts';

export async function findUnusableFiles(fence: FenceConfig): Promise<readonly FileError[]> {
  const ignore = () => {};
  const opened = await Promise.allSettled([
    openGossipKeys(fence.encryption.keyFiles, ignore),
    openCertificates(fence, Date.now, ignore),
  ]);
  return opened.flatMap((one) => (one.status === 'rejected' ? (one.reason as FileError) : []));
}
