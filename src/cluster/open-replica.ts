/** Opens a member's Raft log and replica, and connects them to the mesh. */
import { SwarmError } from '../base/errors.ts'
import type { MeshHost } from '../mesh/mesh.ts'
import { RaftTransport } from '../mesh/raft/raft-transport.ts'
import { SiteRelay } from '../mesh/raft/site-relay.ts'
import { Raft } from '../raft/index.ts'
import { StoreStateMachine } from '../store/state-machine.ts'
import type { Store } from '../store/store.ts'
import type { StoreView } from '../store/view.ts'
import { HEARTBEAT_TICKS, WORKER_HEARTBEAT_TICKS } from './limits.ts'
import { HistoryWatch } from './links/history-watch.ts'
import { Introductions } from './links/introductions.ts'
import { relayedSites } from './links/relayed-sites.ts'
import type { MembershipRecord } from './membership-file.ts'
import { RaftMetrics } from './raft-metrics.ts'
import { AuthorityGate } from './roles/authority-gate.ts'
import { ManagerProofs } from './roles/manager-proofs.ts'
import { raftStores } from './raft-stores.ts'
import { assertLogExists, assertUndamaged, locateDamage } from './swarm-directory.ts'
import type { SwarmRaft } from './swarm-raft.ts'
import { FormatGate } from './upgrade/format-gate.ts'
import type { FormatLimit } from './upgrade/format-limit.ts'
import { MemberFormats } from './upgrade/member-formats.ts'
import type { BaseComponents } from '../base/components.ts'

export interface ReplicaComponents extends BaseComponents {
  /** Must already be listening. It is closed with the member. */
  readonly mesh: MeshHost
  /** Set while this node's release is on trial. */
  readonly formatLimit?: () => FormatLimit | undefined
  /** Returns the Raft stores. Defaults to those on disk, which simulations replace. */
  readonly raftStores?: typeof raftStores
}

export interface ReplicaOptions {
  readonly record: MembershipRecord
  /** `<data>/swarm` */
  readonly directory: string
  /** True for the first member, which bootstraps the Raft group. */
  readonly bootstrap: boolean
}

export interface Replica {
  readonly raft: SwarmRaft
  readonly store: Store
  readonly formats: MemberFormats
  readonly proofs: ManagerProofs
  readonly introductions: Introductions
  readonly histories: HistoryWatch
  readonly metrics: RaftMetrics
}

/** Resolves once the log has been replayed. @throws STORAGE_CORRUPT, STORAGE_FULL */
export async function openReplica(
  components: ReplicaComponents,
  options: ReplicaOptions,
): Promise<Replica> {
  const { clock, random, log, mesh } = components
  const { nodeId, hasLog } = options.record
  await assertUndamaged(options.directory)
  if (hasLog === true) await assertLogExists(options.directory)
  const stores = (components.raftStores ?? raftStores)(options.directory, log)
  const stateMachine = new StoreStateMachine()
  const address = mesh.self.peerId
  if (options.bootstrap) {
    const servers = [{ id: nodeId, address, suffrage: 'voter' } as const]
    await Raft.bootstrap(stores, servers)
  }
  const { store } = stateMachine
  const formats = new MemberFormats({ mesh, store }, nodeId)
  const proofs = new ManagerProofs({ store, mesh, clock, log }, options.record)
  mesh.setManagerCheck((caller, callers) =>
    callers === 'managers'
      ? store.get('nodes', caller)?.spec.Role === 'manager'
      : proofs.isManager(caller) || proofs.prove(caller),
  )
  const siteOf = relayedSites({ store, formats }, nodeId)
  const mayLead = (id: string) => !proofs.isRequired || proofs.isManager(id)
  const siteRelay = new SiteRelay({ mesh, clock, log, siteOf, mayLead })
  const term = (): number => raft.term
  const histories = new HistoryWatch({ store, formats, clock, term })
  const overMesh = new RaftTransport({ mesh, log, relay: siteRelay })
  const transport = new AuthorityGate({
    transport: new FormatGate(overMesh, formats, components.formatLimit?.()),
    proofs,
    formats,
    histories,
    term,
    clock,
    log,
  })
  const metrics = new RaftMetrics()
  const raft: SwarmRaft = await Raft.open(
    { ...stores, transport, stateMachine, clock, random, log, metrics },
    {
      id: nodeId,
      address,
      heartbeatTicks: HEARTBEAT_TICKS,
      learnerHeartbeatTicks: WORKER_HEARTBEAT_TICKS,
    },
  ).catch((error: unknown) => {
    throw locateDamage(options.directory, error)
  })
  try {
    // Wait for the log replay without a timeout, because no decision may be based on a replica
    // that is still replaying its log.
    await raft.waitApplied(raft.commitIndex, { timeoutMs: Number.POSITIVE_INFINITY })
    assertSameSwarm(store, options.record)
  } catch (error) {
    await raft.shutdown()
    throw error
  }
  const introductions = new Introductions({ store, proofs })
  return { raft, store, formats, proofs, introductions, histories, metrics }
}

/** Rejects a replica that was restored from a different swarm. @throws STORAGE_CORRUPT */
function assertSameSwarm(store: StoreView, { clusterId }: MembershipRecord): void {
  const found = store.cluster()?.id
  if (found === undefined || found === clusterId) return
  const message = `the raft log belongs to swarm ${found}, but this node is in ${clusterId}`
  throw new SwarmError('STORAGE_CORRUPT', message)
}
