/** Reads the `Host` header, which reveals DNS rebinding: a foreign name for this node. */
import { isIP } from 'node:net'

/** Returns the host in lower case, without the port, brackets or a trailing dot. */
export function hostOfHeader(header: string): string {
  const host = header.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1')
  return host.replace(/\.$/, '').toLowerCase()
}

export function isAddressOrLocalhost(host: string): boolean {
  return host === 'localhost' || isIP(host) !== 0
}
