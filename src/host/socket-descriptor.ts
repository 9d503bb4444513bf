/**
 * The number that the kernel knows a socket of Node by, which the addon's functions take, and who
 * reads from it. Node has no public way to them.
 */
import type { Server, Socket } from 'node:net'

/** Undefined when the socket is closed. */
export function descriptorOf(socket: Socket | Server): number | undefined {
  const { _handle: handle } = socket as { readonly _handle?: { readonly fd?: number } | null }
  return handle?.fd === undefined || handle.fd < 0 ? undefined : handle.fd
}

/** What Node keeps of an open socket. */
interface Handle {
  reading: boolean
  readStart(): void
  readStop(): void
}

/**
 * Lets somebody else read from a socket, or Node again; its stream goes on as if nothing came.
 * False when that is so already, or the socket is closed.
 */
export function setReading(socket: Socket, isReading: boolean): boolean {
  const { _handle: handle } = socket as unknown as { readonly _handle?: Handle | null }
  if (!handle || handle.reading === isReading) return false
  handle.reading = isReading
  if (isReading) handle.readStart()
  else handle.readStop()
  return true
}
