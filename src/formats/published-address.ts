/** The host address in a port of a service, which stack files and `--publish` both accept. */

const WILDCARDS: ReadonlySet<string> = new Set(['', '0.0.0.0', '::', '[::]'])

/** Why a service cannot publish a port on this address; undefined if it means all addresses. */
export function hostAddressRefusal(address: string): string | undefined {
  if (WILDCARDS.has(address)) return undefined
  return (
    `a service cannot publish a port on one host address (${address}): it would be open on ` +
    'all addresses. Remove the address to accept that, or remove the port to keep it private; ' +
    'services on the same network can still reach it'
  )
}
