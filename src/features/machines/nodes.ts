/** Relates the swarm's nodes to machines, and checks what the swarm can do without a node. */
import { nameList } from '../../base/wording.ts'
import { ApiError, ConnectionError } from '../../client/connection.ts'
import type { SwarmApi } from '../../client/swarm-api.ts'
import { CommandError, type CommandContext } from '../../cli/parser/command.ts'
import { destinationText, parseDestination } from './destination.ts'
import { knownMachines, withoutSocket } from '../../cli/client/machine-list.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'
import type { InfoJson } from '../../api/system/info-json.ts'

/** A shorter prefix of a node ID could be a host name. */
const ID_PREFIX_MIN = 8

export function nodeName(node: NodeJson): string {
  return node.Spec.Name || node.Description.Hostname
}

/** The nodes of the selected swarm, and their SSH addresses as far as this user knows them. */
export interface Inventory {
  readonly nodes: readonly NodeJson[]
  /** The node that the CLI is connected to. */
  readonly ownId: string
  readonly hosts: ReadonlyMap<string, string>
}

/** @throws CommandError, ApiError unless the CLI is connected to a manager */
export async function readInventory(context: CommandContext, api: SwarmApi): Promise<Inventory> {
  try {
    const nodes = await api.nodes()
    const ownId = (await api.info()).Swarm.NodeID
    const { host } = api.client
    const hosts = new Map(host.startsWith('ssh:') ? [[ownId, withoutSocket(host)]] : [])
    for (const known of knownMachines(context.environment)) hosts.set(known.nodeId, known.host)
    return { nodes, ownId, hosts }
  } catch (error) {
    const isLocal = !api.client.host.startsWith('ssh:') && error instanceof ConnectionError
    if (!isLocal && !(error instanceof ApiError && error.status === 503)) throw error
    throw new CommandError(
      `${error.message}\nThis command needs a manager: select one with "skein context use", ` +
        'or create a swarm with "skein machine init USER@HOST".',
    )
  }
}

/** A machine that the user named. */
export interface Target {
  readonly label: string
  readonly host: string
  /** Undefined until the machine itself says which node it is. */
  readonly node: NodeJson | undefined
}

/**
 * Resolves a node's name or ID, or an SSH destination. The name of a node without a known address
 * is tried as a destination.
 * @throws CommandError
 */
export function resolveTarget({ nodes, hosts }: Inventory, text: string): Target {
  const label = text.trim()
  const isNamed = (name: string): boolean => name.toLowerCase() === label.toLowerCase()
  const isId = (id: string): boolean => label.length >= ID_PREFIX_MIN && id.startsWith(label)
  const [node, other] = nodes.filter((item) => isNamed(nodeName(item)) || isId(item.ID))
  if (other !== undefined) {
    throw new CommandError(`"${label}" matches several nodes; use an ID from "skein machine ls"`)
  }
  if (node !== undefined)
    return { label, node, host: hosts.get(node.ID) ?? parseDestination(label) }
  const host = parseDestination(label)
  return { label, host, node: nodes.find(({ ID }) => hosts.get(ID) === host) }
}

/**
 * Returns the node that runs on a machine, or undefined if it is not in this swarm. An address
 * can pass to another machine, so the daemon's own answer counts wherever there is one.
 * @throws CommandError if the machine is not the node that the user named
 */
export function identifyNode(
  { nodes }: Inventory,
  target: Target,
  info: InfoJson | undefined,
): NodeJson | undefined {
  const nodeId = info?.Swarm.NodeID ?? ''
  const node = nodes.find(({ ID }) => ID === nodeId)
  if (target.node === undefined || node === target.node) return node
  // A daemon that is locked or has left the swarm has no node ID, but still has its name.
  const hasOtherName = info !== undefined && info.Name !== target.node.Description.Hostname
  if (nodeId === '' && !hasOtherName && target.node.Status.State === 'down') return target.node
  throw new CommandError(
    `the machine at ${destinationText(target.host)} does not answer as node ${nodeName(target.node)}; ` +
      "if the node's address has changed, give the new one as USER@HOST",
  )
}

export function isReachableManager({ ManagerStatus }: NodeJson): boolean {
  return ManagerStatus?.Reachability === 'reachable'
}

/**
 * Says why the other managers would have no quorum, or returns undefined if they would.
 * @param change a restarting manager still counts towards the size of the quorum
 */
export function quorumProblem(
  nodes: readonly NodeJson[],
  node: NodeJson,
  change: 'restart' | 'removal',
): string | undefined {
  if (node.Spec.Role !== 'manager') return undefined
  const others = nodes.filter(({ ID, Spec }) => Spec.Role === 'manager' && ID !== node.ID)
  const down = others.filter((other) => !isReachableManager(other))
  // With one or two managers, every restart pauses the swarm, and nothing can be done about that.
  if (down.length === 0) return undefined
  // Restarting a manager that is already down costs nothing, and may be what repairs it.
  if (change === 'restart' && !isReachableManager(node)) return undefined
  const voters = others.length + (change === 'restart' ? 1 : 0)
  if (others.length - down.length > voters / 2) return undefined
  const names = `${nameList(down.map(nodeName))} ${down.length === 1 ? 'is' : 'are'} unreachable`
  return `the swarm would lose its quorum without this manager, because ${names}`
}
