/**
 * Lists the open ports in a process's network namespace using netlink (sock_diag). This returns
 * only the listeners, whereas reading `/proc` makes the kernel walk every connection.
 */
import type { OpenPort, OpenPortReader } from '../../agent/health/listening.ts'
import { processNetnsPath, type NativeLoad } from '../../host/addon.ts'
import { isNetlinkError } from '../../network/netlink/netlink-error.ts'
import { decodeOpenSocket, dumpOpenSockets } from '../../network/netlink/sock-diag.ts'
import type { OpenSocket } from '../../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'

/** Matches the text form of addresses in `::ffff:127.0.0.0/104`. */
const MAPPED_LOOPBACK = /^::ffff:7f[0-9a-f]{2}:/

/** Returns the agent's `openPorts` dependency, or an empty object if the addon is missing. */
export function openPortReader(load: NativeLoad): { readonly openPorts?: OpenPortReader } {
  if (load.type === 'absent') return {}
  const { native } = load
  const openPorts: OpenPortReader = async (pid, protocol) => {
    try {
      const options = { protocol: 'diag', netns: processNetnsPath(pid) } as const
      await using socket = await NetlinkSocket.open(native, options)
      const ports: OpenPort[] = []
      for (const family of ['ipv4', 'ipv6'] as const) {
        const found = await socket.dump(dumpOpenSockets({ protocol, family }))
        ports.push(...found.map(decodeOpenSocket).map(toOpenPort))
      }
      return ports
    } catch (error) {
      if (!isNetlinkError(error)) throw error
      // The process has exited, this user is not root, or the kernel has no sock_diag: fall back to
      // `/proc`.
      return undefined
    }
  }
  return { openPorts }
}

function toOpenPort({ address, port }: OpenSocket): OpenPort {
  const isIpv4Loopback = address.startsWith('127.')
  return { port, isLoopback: isIpv4Loopback || address === '::1' || MAPPED_LOOPBACK.test(address) }
}
