/** Asks the cluster's DNS whether a Service exists. This needs no credentials. */

/** Whether `name` has the form NAME.NAMESPACE.svc. */
export function isServiceName(name: string): boolean {
  return /^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.){2}svc$/.test(name);
}
