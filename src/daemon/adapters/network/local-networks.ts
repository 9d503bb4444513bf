/** The networks of this node alone, put together: what they need of the host and of the swarm. */
import type { Clock } from '../../../base/clock.ts'
import type { Logger } from '../../../base/log.ts'
import type { Random } from '../../../base/random.ts'
import { NodeLocalNetworks } from '../../../network/local/local-networks.ts'
import type { LocalNetworksComponents } from '../../../network/local/local-networks.ts'
import type { HostPort } from '../../../network/local/published-ports.ts'
import type { Native, NativeLoad } from '../../../host/addon.ts'
import { isNetlinkError } from '../../../network/netlink/netlink-error.ts'
import { decodeOpenSocket, dumpOpenSockets } from '../../../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../../../network/netlink/socket.ts'
import type { StoreView } from '../../../store/view.ts'
import type { HostKernel } from './host-kernel.ts'
import { ignoreProcErrors, processWithSocket } from '../../../host/socket-process.ts'
import type { LatestMembership } from '../latest-membership.ts'
import { readFile } from 'node:fs/promises'

/** What they are built from. */
interface LocalNetworksParts extends Pick<LocalNetworksComponents, 'overlays'> {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly native: NativeLoad
  readonly kernel: HostKernel
  readonly membership: LatestMembership
}

/** Opens them; they stay usable when the node leaves a swarm. @throws STORAGE_FULL */
export async function openLocalNetworks(
  parts: LocalNetworksParts,
  dataDirectory: string,
): Promise<NodeLocalNetworks> {
  return await NodeLocalNetworks.open(componentsOf(parts), { dataDirectory })
}

/** Removes what they left in the kernel. Their containers must have ended. */
export async function purgeLocalNetworks(
  parts: LocalNetworksParts,
  dataDirectory: string,
): Promise<void> {
  await NodeLocalNetworks.purge(componentsOf(parts), { dataDirectory })
}

function componentsOf({
  kernel,
  membership,
  native,
  ...rest
}: LocalNetworksParts): LocalNetworksComponents {
  return {
    ...rest,
    native,
    enableForwarding: () => kernel.enableForwarding(),
    swarmRanges: membership.addressPools,
    holderOf: async (port) => {
      const service = serviceWith(membership.store, port)
      if (service !== undefined || native.type === 'absent') return service
      return await programWith(native.native, port)
    },
  }
}

/** The service whose published port it is. */
function serviceWith(store: StoreView | undefined, port: HostPort): string | undefined {
  const found = store
    ?.list('services')
    .find(({ endpoint }) =>
      endpoint?.ports.some(
        (one) => one.publishedPort === port.hostPort && one.protocol === port.protocol,
      ),
    )
  return found && `service ${found.spec.Name}`
}

/** The program that listens there, as far as this process may look. */
async function programWith(native: Native, port: HostPort): Promise<string | undefined> {
  const { protocol, hostPort } = port
  if (protocol === 'sctp') return undefined
  try {
    await using socket = await NetlinkSocket.open(native, { protocol: 'diag' })
    for (const family of ['ipv4', 'ipv6'] as const) {
      const open = (await socket.dump(dumpOpenSockets({ protocol, family }))).map(decodeOpenSocket)
      const found = open.find((one) => one.port === hostPort)
      const pid = found && (await processWithSocket(found.inode))
      if (pid === undefined) continue
      const name =
        (await ignoreProcErrors(readFile(`/proc/${pid}/comm`, 'utf8')))?.trim() ?? 'a program'
      return `${name} (process ${pid})`
    }
  } catch (error) {
    if (!isNetlinkError(error)) throw error
    // The kernel cannot say.
  }
  return undefined
}
