/** Asks a daemon whether it can serve a context's swarm. It only reads. */
import type { NodeJson } from '../../../api/nodes/node-json.ts'
import type { ApiClient } from '../../../client/connection.ts'
import { SwarmApi, filterQuery } from '../../../client/swarm-api.ts'
import type { ContextHosts } from './context-hosts.ts'

export type Verdict =
  | {
      readonly type: 'manager'
      readonly swarmId: string
      readonly managerIds: string[]
      readonly hasLeader: boolean
    }
  /** A worker, or a node in no swarm. Neither reveals a swarm's ID. */
  | { readonly type: 'not-manager'; readonly reason: string; readonly managerIds: string[] }
  /** A manager that is locked or has failed. */
  | { readonly type: 'impaired'; readonly reason: string }
  /** A host that does not answer, or that belongs to another swarm. */
  | { readonly type: 'unusable'; readonly reason: string }

export const OTHER_SWARM = 'it belongs to another swarm'

/** @throws ApiError, ConnectionError */
export async function probe(
  client: ApiClient,
  hosts: ContextHosts,
  signal: AbortSignal,
): Promise<Verdict> {
  const { Swarm: swarm } = await new SwarmApi(client).info(signal)
  const state = swarm.LocalNodeState
  if (state === 'locked') return { type: 'impaired', reason: 'it is locked' }
  if (state !== 'active' && state !== 'inactive') {
    return { type: 'impaired', reason: swarm.Error || `its state is "${state}"` }
  }
  if (swarm.Cluster === undefined) {
    const reason = state === 'active' ? 'it is not a manager' : 'it is not in a swarm'
    const managerIds = (swarm.RemoteManagers ?? []).map(({ NodeID }) => NodeID)
    return { type: 'not-manager', reason, managerIds }
  }
  const list = async (filters: Record<string, string[]>): Promise<NodeJson[]> =>
    (await client.get('/nodes', filterQuery(filters), signal)) as NodeJson[]
  const { swarmId, nodeId } = hosts.identity
  // The first host defines the swarm, unless it has left others behind in the one that it was in.
  const definesSwarm =
    client.host === hosts.first && (!hosts.hasSeenSwarm || hosts.fallbacks().length === 0)
  const isOwnSwarm =
    definesSwarm ||
    (swarmId === undefined
      ? nodeId === undefined || (await list({ id: [nodeId] })).length > 0
      : swarmId === swarm.Cluster.ID)
  if (!isOwnSwarm) return { type: 'unusable', reason: OTHER_SWARM }
  const managers = await list({ role: ['manager'] })
  return {
    type: 'manager',
    swarmId: swarm.Cluster.ID,
    managerIds: managers.map(({ ID }) => ID),
    hasLeader: managers.some(
      ({ ManagerStatus: status }) => status?.Leader === true && status.Reachability === 'reachable',
    ),
  }
}
