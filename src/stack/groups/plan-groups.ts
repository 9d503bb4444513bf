/** Asks the swarm about the surroundings of a Compose project, and groups its services. */
import type { NetworkJson } from '../../api/networks/network-json.ts'
import { blockContains, parseIp, parseIpBlock } from '../../base/ip-block.ts'
import { ignoreStatus } from '../../client/connection-errors.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'
import type { LoadedStack } from '../../compose/load.ts'
import type { Stack } from '../../compose/schema.ts'
import { objectName } from '../../compose/stack-names.ts'
import { parseServiceDevice } from '../../store/specs/device-options.ts'
import { NETWORK_OWNER_LABEL } from '../../store/specs/single-host.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import { deploymentError, type MountPlan } from '../mounts/bind-mounts.ts'
import { pathSurvey } from '../mounts/host-placement.ts'
import { StackDraft } from '../mounts/stack-draft.ts'
import { Grouping, type NodeFacts } from './groups.ts'
import { findContainer, findTies, fixedAddressesOf, mayHaveTies, networkModeOf } from './ties.ts'
import type { Surroundings } from './ties.ts'
import { withEligibleMembers } from './eligibility.ts'

/** Only reads from the swarm. @throws ApiError, INVALID_ARGUMENT with one line for each problem */
export async function planGroups(
  api: SwarmApi,
  mounts: MountPlan,
  { name, written }: { readonly name: string; readonly written: LoadedStack },
): Promise<MountPlan> {
  const { stack } = mounts.loaded
  if (stack.dialect !== 'compose' || !mayHaveTies(stack)) return mounts
  const [all, tasks, nodes, { Volumes: volumes }, networks] = await Promise.all([
    api.services(),
    api.tasks(filterQuery({ 'desired-state': ['running'] })),
    api.nodes(),
    api.client.request('GET /skein/volumes'),
    externalNetworks(api, stack, name),
  ])
  const { services = [], others = [] } = Object.groupBy(all, ({ Spec }) =>
    Spec.Labels?.[STACK_LABEL] === name ? 'services' : 'others',
  )
  const draft = new StackDraft(mounts.loaded, name, { services, tasks, volumes })
  const load = Map.groupBy(tasks, ({ NodeID }) => NodeID)
  const usable = nodes
    .filter(({ Spec, Status }) => Status.State === 'ready' && Spec.Availability === 'active')
    .map(({ ID }) => ID)
    .toSorted((a, b) => (load.get(a)?.length ?? 0) - (load.get(b)?.length ?? 0))
  const facts: NodeFacts = {
    nodes: nodes.map(({ ID: id, Description }) => ({
      id,
      name: Description.Hostname,
      isUsable: usable.includes(id),
    })),
    nodesOf: (id) => tasks.flatMap(({ ServiceID, NodeID }) => (ServiceID === id && NodeID) || []),
    suitableNodes: (keys) => suitableNodes(api, draft, keys, usable),
  }
  await groupServices(draft, { name, networks, others, written: written.stack }, facts)
  if (draft.problems.length > 0) throw deploymentError(draft.problems)
  return { ...mounts, loaded: draft.result(), notices: [...mounts.notices, ...draft.notices] }
}

export async function groupServices(
  draft: StackDraft,
  around: Surroundings,
  facts: NodeFacts,
): Promise<void> {
  for (const key of Object.keys(draft.loaded.stack.services)) {
    nameOwner(draft, key, around)
    for (const [network, existing] of around.networks) checkAddresses(draft, key, network, existing)
  }
  const ties = findTies(draft, around).flatMap(
    (tie) => withEligibleMembers(draft, around.written, tie) ?? [],
  )
  await new Grouping(draft, facts).apply(ties)
}

async function externalNetworks(
  api: SwarmApi,
  stack: Stack,
  name: string,
): Promise<Map<string, NetworkJson>> {
  const found = new Map<string, NetworkJson>()
  for (const [key, { external }] of Object.entries(stack.networks)) {
    const fullName = objectName({ stack, name }, 'networks', key)
    if (external !== true || ['host', 'none', 'bridge'].includes(fullName)) continue
    // The plan reports a network that is missing.
    const network = await api.network(fullName).catch(ignoreStatus(404))
    if (network !== undefined) found.set(key, network)
  }
  return found
}

function nameOwner(draft: StackDraft, key: string, { others }: Surroundings): void {
  const { kind, target } = networkModeOf(draft.service(key))
  if (kind === undefined) return
  const owner =
    kind === 'service' ? draft.fullName(target) : findContainer(others, target)?.Spec.Name
  if (owner !== undefined) return draft.label(key, { [NETWORK_OWNER_LABEL]: owner })
  draft.refuseAt(
    ['services', key, 'network_mode'],
    `"${target}" does not name exactly one service; deploy its project with skein deploy first, ` +
      'or write container:PROJECT_SERVICE',
  )
}

function checkAddresses(
  draft: StackDraft,
  key: string,
  network: string,
  existing: NetworkJson,
): void {
  const pools = existing.Driver === 'overlay' ? [] : (existing.IPAM.Config ?? [])
  const subnets = pools.flatMap(({ Subnet = '' }) => parseIpBlock(Subnet) ?? [])
  for (const address of fixedAddressesOf(draft.service(key), network)) {
    const ip = parseIp(address)
    if (ip !== undefined && subnets.some((subnet) => blockContains(subnet, ip))) continue
    draft.refuseAt(
      ['services', key, 'networks', network],
      `the network ${existing.Name} cannot give a container the address ${address}; remove the ` +
        'address, or use a network from: skein network create -d bridge --subnet SUBNET NAME',
    )
  }
}

async function suitableNodes(
  api: SwarmApi,
  draft: StackDraft,
  keys: readonly string[],
  usable: string[],
): Promise<string[]> {
  const services = keys.map((key) => draft.service(key))
  const constraint = services.flatMap(({ deploy }) => deploy?.placement?.constraints ?? [])
  const path = services
    .flatMap(({ devices = [] }) => devices.map(parseServiceDevice))
    .flatMap((device) =>
      typeof device !== 'string' && device.source.startsWith('/') ? device.source : [],
    )
  if (constraint.length + path.length === 0) return usable
  const answers = await pathSurvey(api)({ path, constraint })
  return usable.filter((id) => answers.find((answer) => answer.id === id)?.missing?.length === 0)
}
