/**
 * The `/nodes*` routes. Role and availability changes only write the node's spec; `cluster/` then
 * acts on it.
 */
import { preconditionError, SwarmError } from '../../base/errors.ts'
import { waitForDemotion } from '../../store/demotion.ts'
import type { Node } from '../../store/tables/nodes.ts'
import { removeNode, updateNode } from '../../control/commands/commands.ts'
import { drainJson } from './drain-json.ts'
import { nodeJson, type NodeJson } from './node-json.ts'
import { Filters } from '../../http/filters.ts'
import { findNode } from '../lookup.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, type Reply, type JsonReply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, versionParameter, type ApiRequest } from '../../http/request.ts'
import { route, skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'
import { nodeSpec, reachRequest } from '../swarm/swarm-schema.ts'
import { decode } from '../../http/decode.ts'

type Components = Pick<ApiComponents, 'swarm' | 'context' | 'clock'>

export interface RevocationJson {
  readonly ID: string
  readonly Name: string
  readonly WasManager: boolean
  /** True if the swarm's keys could not be rotated. Older daemons omit this field. */
  readonly KeepsKeys?: boolean
  /** Names of the secrets that the node had access to. Older daemons omit this field. */
  readonly Secrets?: readonly string[]
  /** Names of the webhooks whose URLs the node had access to. Older daemons omit this field. */
  readonly Webhooks?: readonly string[]
  /** Names of the channels whose settings the node had access to. Absent if there are none. */
  readonly Channels?: readonly string[] | undefined
  /** Absent if the swarm has no SPIFFE authority. */
  readonly Identities?: 'rotated' | 'pending' | undefined
  /** What else the node may have had access to, where the swarm cannot be sure. */
  readonly Warnings?: readonly string[] | undefined
  readonly Services: readonly {
    readonly Name: string
    readonly Variables: readonly string[]
    readonly Registries: readonly string[]
    /** Volumes whose passwords the node had access to. Older daemons omit this field. */
    readonly Volumes?: readonly string[]
  }[]
}

const NODE_FILTERS = ['id', 'name', 'role', 'membership', 'label', 'node.label'] as const

export function nodeRoutes(components: Components): readonly Route[] {
  const toJson = (node: Node, context: ReturnType<typeof requireManager>): NodeJson =>
    nodeJson(node, { swarm: components.swarm, cluster: context.store.cluster() })
  return [
    route('GET', '/nodes', 'read', (request) => {
      const context = requireManager(components)
      const filters = Filters.parse(request.query, NODE_FILTERS)
      filters.requireOneOf('role', ['manager', 'worker'])
      filters.requireOneOf('membership', ['accepted', 'pending'])
      const nodes = context.store.list('nodes').filter((node) => matches(node, filters))
      return json(nodes.map((node) => toJson(node, context)))
    }),
    route('GET', '/nodes/{id}', 'read', (request) => {
      const context = requireManager(components)
      const node = findNode(context.store, parameter(request, 'id'))
      const SkeinDrain = drainJson(context.store, node, components.clock.wallMs())
      return json({ ...toJson(node, context), SkeinDrain })
    }),
    route('POST', '/nodes/{id}/update', 'change', (request) => update(components, request)),
    skeinRoute('POST /skein/nodes/{id}/reach', 'change', (request) => reach(components, request)),
    skeinRoute('POST /skein/nodes/{id}/revoke', 'change', (request) => revoke(components, request)),
    route('DELETE', '/nodes/{id}', 'change', (request) => remove(components, request)),
  ]
}

function matches(node: Node, filters: Filters): boolean {
  return (
    filters.prefix('id', node.id) &&
    filters.prefix('name', node.spec.Name ?? '', node.description.hostname) &&
    filters.some('role', (role) => node.spec.Role === role) &&
    filters.some('membership', (membership) => membership === 'accepted') &&
    filters.labels('label', node.description.engineLabels) &&
    filters.labels('node.label', node.spec.Labels)
  )
}

async function update(components: Components, request: ApiRequest): Promise<Reply> {
  const { store, change } = requireWriter(components, request)
  const node = findNode(store, parameter(request, 'id'))
  const version = versionParameter(request, 'node')
  const spec = decode(nodeSpec, await jsonBody(request))
  await change(() => {
    const actions = updateNode(store, { id: node.id, version, spec })
    if (node.spec.Role === 'manager' && spec.Role === 'worker')
      assertAnotherManagerIsUp(components, node)
    return actions
  })
  return empty()
}

/** @throws FAILED_PRECONDITION when all other managers are down */
function assertAnotherManagerIsUp(components: Components, demoted: Node): void {
  const { store } = requireManager(components)
  const isAnotherUp = store.list('nodes').some(({ id, spec }) => {
    const isOther = id !== demoted.id && spec.Role === 'manager'
    return isOther && components.swarm.reachability(id) === 'reachable'
  })
  if (isAnotherUp) return
  throw preconditionError(
    `node ${demoted.description.hostname} is the only manager that is up, so the swarm ` +
      'could not be managed without it; bring another manager back or promote a worker first',
  )
}

async function remove(components: Components, request: ApiRequest): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
  const node = findNode(store, parameter(request, 'id'))
  if (!(await waitForDemotion({ store, clock: components.clock }, node.id))) {
    throw preconditionError(
      `node ${node.description.hostname} was demoted but is still a voter, and removing it ` +
        'could cost the swarm its quorum; bring the other managers back or demote those that are ' +
        'down, then try again',
    )
  }
  const actions = removeNode(store, { id: node.id, force: flag(request, 'force') })
  await propose(actions)
  return empty()
}

/**
 * A Skein extension that tells this node the address at which to reach another node. It works on
 * any node, even without a leader.
 */
async function reach(
  components: Components,
  request: ApiRequest,
): Promise<ReplyTo<'POST /skein/nodes/{id}/reach'>> {
  const context = components.context()
  if (context === undefined)
    throw new SwarmError('NOT_SWARM_MEMBER', 'this node is not part of a swarm')
  const { id } = findNode(context.store, parameter(request, 'id'))
  const { Address: address } = decode(reachRequest, await jsonBody(request))
  return json({ Answers: await components.swarm.reach(id, address) })
}

/** A Skein extension that removes an untrusted node and replaces the keys and tokens it knew. */
async function revoke(
  components: Components,
  request: ApiRequest,
): Promise<JsonReply<RevocationJson>> {
  const { store } = requireManager(components)
  const { id } = findNode(store, parameter(request, 'id'))
  const { management } = components.swarm
  const revocation = await management.revoke(
    id,
    { force: flag(request, 'force') },
    request.requester,
  )
  const { name, wasManager, keepsKeys = false, secrets, webhooks = [], services } = revocation
  return json({
    ID: id,
    Name: name,
    WasManager: wasManager,
    KeepsKeys: keepsKeys,
    Secrets: secrets,
    Webhooks: webhooks,
    Channels: revocation.channels,
    Identities: revocation.identities,
    Warnings: revocation.warnings,
    Services: services.map((service) => ({
      Name: service.name,
      Variables: service.variables,
      Registries: service.registries,
      Volumes: service.volumes,
    })),
  })
}
