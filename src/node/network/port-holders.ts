/** Names the holder of a host port: one of Skein's own listeners, a service or another program. */
import { readFile } from 'node:fs/promises'
import type { NumberedPort, PortHolderOf } from '../../base/port-holder.ts'
import { RESOLVER_PORT } from '../../base/resolver-port.ts'
import { withVariableNames } from '../../base/setting-variables.ts'
import type { NativeLoad } from '../../host/addon.ts'
import { findSocketOwner, ignoreProcErrors } from '../../host/socket-process.ts'
import type { ListenAddress } from '../../http/port-settings.ts'
import { DEFAULT_MESH_PORT, parseHostPort } from '../../mesh/addresses.ts'
import { isNetlinkError } from '../../network/netlink/netlink-error.ts'
import { decodeOpenSocket, dumpOpenSockets } from '../../network/netlink/sock-diag.ts'
import { NetlinkSocket } from '../../network/netlink/socket.ts'
import { TUNNEL_PORT } from '../../store/tables/cluster.ts'
import type { StoreView } from '../../store/view.ts'

interface HolderComponents {
  readonly native: NativeLoad
  /** Has no store outside a swarm. */
  readonly membership: { readonly store: StoreView | undefined }
}

interface ListenerOptions {
  readonly listenAddress: string
  readonly discovery?: boolean
  readonly registryListen?: ListenAddress | undefined
  readonly metricsPort?: ListenAddress | undefined
  readonly uiPort?: ListenAddress | undefined
}

export class PortHolders {
  readonly #components: HolderComponents
  readonly #options: ListenerOptions

  constructor(components: HolderComponents, options: ListenerOptions) {
    this.#components = components
    this.#options = options
  }

  /** Names only Skein's listeners. Another program may have taken their port first. */
  readonly own: PortHolderOf = async (port) => {
    const listener = this.#listenerAt(port)
    if (listener === undefined) return undefined
    return (await this.#processAt(port))?.isSkein === false ? undefined : listener
  }

  readonly any: PortHolderOf = async (port) => {
    const { store } = this.#components.membership
    const owner = await this.#processAt(port)
    if (owner?.isSkein === false) return owner.text
    const service = store
      ?.find('services', 'port', `${port.protocol}/${port.port}`)
      .find(({ endpoint }) => endpoint !== undefined)
    if (service !== undefined) return `service ${service.spec.Name}`
    return this.#listenerAt(port) ?? (owner && 'Skein, for a port that a container publishes')
  }

  #listenerAt({ protocol, port }: NumberedPort): string | undefined {
    const { registryListen, metricsPort, uiPort } = this.#options
    if (port === RESOLVER_PORT) return "Skein's DNS resolver for containers (it cannot be moved)"
    if (protocol === 'tcp') {
      if (port === registryListen?.port)
        return movable('built-in registry', '--registry-listen', registryListen)
      if (port === metricsPort?.port) return movable('metrics port', '--metrics-addr', metricsPort)
      if (port === uiPort?.port) return movable('dashboard', '--ui-addr', uiPort)
    }
    return this.#swarmListenerAt({ protocol, port })
  }

  #swarmListenerAt({ protocol, port }: NumberedPort): string | undefined {
    const { listenAddress, discovery } = this.#options
    const cluster = this.#components.membership.store?.cluster()
    if (cluster === undefined) return undefined
    if (protocol === 'udp' && port === DEFAULT_MESH_PORT && discovery !== false)
      return "Skein's local discovery (turn it off with the daemon's --discovery off)"
    if (port === parseHostPort(listenAddress).port)
      return movable('port for other nodes', '--listen-addr')
    // WireGuard uses the port after that of VXLAN.
    const offset = port - (cluster.dataPathPort ?? TUNNEL_PORT)
    if (protocol !== 'udp' || (offset !== 0 && offset !== 1)) return undefined
    const name = offset === 0 ? 'overlay network' : 'encrypted overlay network'
    return `Skein's ${name} (only swarm init --data-path-port can move it)`
  }

  /** Finds the process that listens on the port, if this process is allowed to see it. */
  async #processAt({ protocol, port }: NumberedPort) {
    const { native: load } = this.#components
    if (load.type === 'absent' || (protocol !== 'tcp' && protocol !== 'udp')) return undefined
    try {
      await using socket = await NetlinkSocket.open(load.native, { protocol: 'diag' })
      for (const family of ['ipv4', 'ipv6'] as const) {
        const open = await socket.dump(dumpOpenSockets({ protocol, family }))
        const found = open.map(decodeOpenSocket).find((entry) => entry.port === port)
        const pid = found && (await findSocketOwner(found.inode, process.pid))
        if (pid === undefined) continue
        const comm = await ignoreProcErrors(readFile(`/proc/${pid}/comm`, 'utf8'))
        const name = comm?.trim() ?? 'a program'
        const isSkein = pid === process.pid || name.startsWith('skein-keeper')
        return { isSkein, text: `${name} (process ${pid})` }
      }
    } catch (error) {
      if (!isNetlinkError(error)) throw error
      // The kernel could not report the socket's owner.
    }
    return undefined
  }
}

function movable(name: string, flag: string, address?: ListenAddress): string {
  const text = `Skein's ${name} (move it with the daemon's ${flag})`
  return withVariableNames(text, address?.variables)
}
