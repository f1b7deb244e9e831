/**
 * Detects when a program adds or deletes a routing rule, using the kernel's netlink notifications. This needs no
 * capability.
 */
import type { Syscalls } from '../syscalls.ts';

const NETLINK_ROUTE = 0;
const AF_NETLINK = 16;
/** RTNLGRP_IPV4_RULE and RTNLGRP_IPV6_RULE (Linux include/uapi/linux/rtnetlink.h). */
const GROUPS = [8, 19] as const;
/**
 * The maximum number of netlink notifications that one check for changes reads and discards. Any others stay queued for
 * the next check.
 */
const READS_MAX = 256;

/**
 * Returns a function that reports whether a rule has changed since its last call. The socket stays open for the life of
 * the process. Throws a SystemError.
 */
export function watchRoutingRules(calls: Syscalls): () => boolean {
  const fd = calls.netlink(NETLINK_ROUTE);
  // sockaddr_nl: family u16, padding u16, port u32, groups u32.
  const address = Buffer.alloc(12);
  address.writeUInt16LE(AF_NETLINK);
  address.writeUInt32LE(
    GROUPS.reduce((bits, group) => bits | (1 << (group - 1)), 0),
    8,
  );
  calls.bind(fd, address);
  const discarded = Buffer.alloc(16);
  return () => {
    let reads = 0;
    while (reads < READS_MAX && calls.read(fd, discarded) > 0) reads++;
    return reads > 0;
  };
}
