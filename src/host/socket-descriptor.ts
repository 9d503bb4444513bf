/**
 * Reaches into Node's private socket handle to get the file descriptor, which the addon needs, and
 * to stop and resume Node's own reading from the socket. Node has no public API for either.
 */
import type { Server, Socket } from 'node:net'

/** Returns the socket's file descriptor, or undefined if the socket is closed. */
export function descriptorOf(socket: Socket | Server): number | undefined {
  const { _handle: handle } = socket as { readonly _handle?: { readonly fd?: number } | null }
  return handle?.fd === undefined || handle.fd < 0 ? undefined : handle.fd
}

/** Node's internal handle for an open socket. */
interface Handle {
  reading: boolean
  readStart(): void
  readStop(): void
}

/**
 * Stops or resumes Node's reading from a socket, so that other code can read from it. The stream
 * simply sees no data while stopped. Returns false if nothing changed or the socket is closed.
 */
export function setReading(socket: Socket, isReading: boolean): boolean {
  const { _handle: handle } = socket as unknown as { readonly _handle?: Handle | null }
  if (!handle || handle.reading === isReading) return false
  handle.reading = isReading
  if (isReading) handle.readStart()
  else handle.readStop()
  return true
}
