/**
 * The other fields of a `POST /swarm/init` that forces a new cluster. Each is applied or refused.
 * Clients send defaults and zero values for what the user left out, so those change nothing.
 */
import { isDeepStrictEqual } from 'node:util'
import { invalidArgument } from '../../base/errors.ts'
import { updateNode } from '../../control/commands/commands.ts'
import type { ApiRequest } from '../../http/request.ts'
import type { ClusterSpec } from '../../store/specs/cluster-spec.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Cluster } from '../../store/tables/cluster.ts'
import { requireWriter, type ManagerComponents } from '../access/manager.ts'
import { findNode } from '../lookup.ts'
import { DATA_PATH_PORT, DEFAULT_SUBNET_SIZE, withDefaults } from './swarm-json.ts'
import type { InitBody } from './swarm-schema.ts'

/** Running containers depend on the swarm's addresses and port. @throws INVALID_ARGUMENT */
export function assertSameNetwork(body: InitBody, cluster: Cluster | undefined): void {
  if (cluster === undefined) return
  const fields = [
    ['default-addr-pool', body.DefaultAddrPool.join(), cluster.addressPools.join(), ''],
    ['default-addr-pool-mask-length', body.SubnetSize, cluster.subnetSize, DEFAULT_SUBNET_SIZE],
    ['data-path-port', body.DataPathPort, cluster.dataPathPort ?? DATA_PATH_PORT, 0],
  ] as const
  for (const [flag, requested, current, unset] of fields) {
    if (!requested || requested === unset || requested === current) continue
    const reason = `the swarm's containers keep running with ${current || 'the default'}`
    throw invalidArgument(`--force-new-cluster cannot change --${flag}, because ${reason}; omit it`)
  }
}

/** Returns the settings with the request's changes, or undefined if it has none. */
export function mergedSpec(stored: ClusterSpec, body: InitBody): ClusterSpec | undefined {
  const current = withDefaults(stored)
  const autolock = { EncryptionConfig: { AutoLockManagers: body.AutoLockManagers } }
  const merged = withDefaults(merge(merge(current, body.Spec ?? {}), autolock))
  return isDeepStrictEqual(merged, current) ? undefined : merged
}

function merge(current: object, changes: object): object {
  const merged = new Map<string, unknown>(Object.entries(current))
  for (const [name, value] of Object.entries(changes) as [string, unknown][]) {
    // Clients omit the history limit unless it is set, so its zero is meant.
    if (!value && name !== 'TaskHistoryRetentionLimit') continue
    const isSection = typeof value === 'object' && value !== null && !Array.isArray(value)
    merged.set(name, isSection ? merge(merged.get(name) ?? {}, value) : value)
  }
  return Object.fromEntries(merged)
}

export async function applyAvailability(
  components: ManagerComponents,
  request: ApiRequest,
  { nodeId: id, body: { Availability } }: { readonly nodeId: string; readonly body: InitBody },
): Promise<void> {
  // Skein's CLI up to 0.4.0 sends "active" by default, which must not undo a drain.
  if (Availability === '' || (Availability === 'active' && request.isSkeinClient)) return
  const { store, change } = requireWriter(components, request)
  await change(() => {
    const node = findNode(store, id)
    const spec = { ...node.spec, Availability }
    return updateNode(store, { id, version: versionOfSpec(node), spec })
  })
}
