/** Validates the host address of a published port, for both stack files and `--publish`. */

const WILDCARDS: ReadonlySet<string> = new Set(['', '0.0.0.0', '::', '[::]'])

/** Explains why a service cannot publish on `address`. Returns undefined for a wildcard. */
export function hostAddressError(address: string): string | undefined {
  if (WILDCARDS.has(address)) return undefined
  return (
    `a service cannot publish a port on one host address (${address}): it would be open on ` +
    'all addresses. Remove the address to accept that, or remove the port to keep it private; ' +
    'services on the same network can still reach it'
  )
}
