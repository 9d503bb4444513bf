/** Sends a UDP reply. */
import type { Socket } from 'node:dgram'

/**
 * Sends `bytes` and calls `onSent` with the error, or null. A peer that does not want a reply may
 * use source port 0 (RFC 768). Node's `send` would throw for that port, so the error is passed to
 * `onSent` instead.
 */
export function sendDatagram(
  socket: Socket,
  bytes: Uint8Array,
  to: { readonly address: string; readonly port: number },
  onSent: (error: Error | null) => void,
): void {
  if (to.port === 0) onSent(new Error(`cannot reply to ${to.address}: its source port is 0`))
  else socket.send(bytes, to.port, to.address, onSent)
}
