/** Reads tables that a kernel may have been built or booted without. */
import type { NetlinkRequest } from './message-writer.ts'
import type { NetlinkMessage } from './message.ts'
import { isNetlinkError } from './netlink-error.ts'
import type { NetlinkSocket } from './socket.ts'

/** Returns nothing if the kernel lacks the table, policy routing or the address family. */
export async function dumpIfSupported(
  socket: Pick<NetlinkSocket, 'dump'>,
  request: NetlinkRequest,
): Promise<readonly NetlinkMessage[]> {
  try {
    return await socket.dump(request)
  } catch (error) {
    if (isNetlinkError(error, 'ENOENT', 'EOPNOTSUPP', 'EAFNOSUPPORT')) return []
    throw error
  }
}
