/**
 * `GET /skein/links`, a Skein extension: how this node reaches the others. Workers serve it too.
 */
import { SwarmError } from '../../base/errors.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { findNode } from '../lookup.ts'
import type { ApiComponents } from '../components.ts'
import type { LinkReport } from '../../cluster/interfaces.ts'
import { json } from '../../http/reply.ts'
import type { ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'
import { NOT_IN_SWARM_TEXT } from '../../http/status.ts'

type Components = Pick<ApiComponents, 'swarm' | 'context' | 'overlayPathTo'>

export interface LinkJson {
  readonly ID: string
  readonly Hostname: string
  readonly Way: 'self' | 'direct' | 'relayed' | 'none'
  /** The hostname of the node that relays the link. */
  readonly Via?: string
  readonly Address?: string
  /** Round-trip time. */
  readonly DelayMs?: number
  readonly PacketBytes?: number
  readonly InterfacePacketBytes?: number
  readonly SentPackets?: number
  readonly RepeatedPackets?: number
  readonly SentBytes?: number
  readonly ReceivedBytes?: number
  /**
   * How containers on the two nodes reach each other: the path that their traffic takes (`Way`) and
   * the reason for it (`Why`).
   */
  readonly Containers?: {
    readonly Way: 'tunnel' | 'mesh' | 'wireguard' | 'host' | 'none'
    readonly Why: string
  }
}

export function linkRoutes(components: Components): readonly Route[] {
  return [skeinRoute('GET /skein/links', 'read', (request) => list(components, request))]
}

async function list(
  components: Components,
  { query }: ApiRequest,
): Promise<ReplyTo<'GET /skein/links'>> {
  const context = components.context()
  if (context === undefined) throw new SwarmError('NOT_SWARM_MEMBER', NOT_IN_SWARM_TEXT)
  const { store, nodeId: localNodeId } = context
  const reference = query.get('node') ?? undefined
  const nodes = reference === undefined ? store.list('nodes') : [findNode(store, reference)]
  const onlyNodeId = reference === undefined ? undefined : nodes[0]?.id
  const links = (await components.swarm.links?.(onlyNodeId)) ?? []
  const hostnameOf = (id = ''): string => store.get('nodes', id)?.description.hostname ?? id
  return json(
    nodes.map((node) => {
      const link = links.find(({ nodeId }) => nodeId === node.id)
      const containers = node.id === localNodeId ? undefined : components.overlayPathTo(node.id)
      return {
        ...linkJson(node, node.id === localNodeId ? 'self' : link, hostnameOf),
        ...(containers && { Containers: { Way: containers.kind, Why: containers.reason } }),
      }
    }),
  )
}

function linkJson(
  { id, description }: Node,
  link: LinkReport | 'self' | undefined,
  hostnameOf: (id: string | undefined) => string,
): LinkJson {
  const named = { ID: id, Hostname: description.hostname }
  if (link === 'self') return { ...named, Way: 'self' }
  const { way = 'none', via, address, delayMs, packetBytes, line } = link ?? {}
  return {
    ...named,
    Way: way,
    ...(via === undefined ? {} : { Via: hostnameOf(via) }),
    ...(address === undefined ? {} : { Address: address }),
    ...(delayMs === undefined ? {} : { DelayMs: delayMs }),
    ...(packetBytes === undefined ? {} : { PacketBytes: packetBytes }),
    ...(line === undefined
      ? {}
      : {
          InterfacePacketBytes: line.packetBytes,
          SentPackets: line.sentPackets,
          RepeatedPackets: line.repeatedPackets,
          SentBytes: line.sentBytes,
          ReceivedBytes: line.receivedBytes,
        }),
  }
}
