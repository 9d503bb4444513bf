/** Decides which of the volumes with one name are live, and what the others are. */
import { wallTimeText } from '../../base/clock.ts'
import { byName } from '../../base/wording.ts'
import type { StoreView } from '../../store/view.ts'
import type { VolumeLocationJson, VolumeRole } from './location-json.ts'
import type { NodeVolumeJson } from './node-inventory.ts'
import { RANKS, type VolumeFact } from './volume-facts.ts'

export interface VolumeEvidence {
  readonly name: string
  readonly facts: readonly VolumeFact[]
  /** The volume on each node that has been asked, or undefined if the node lacks it. */
  readonly disks: ReadonlyMap<string, NodeVolumeJson | undefined>
}

/** The evidence about one node's volume. */
interface Candidate {
  readonly nodeId: string
  readonly facts: readonly VolumeFact[]
  readonly disk: NodeVolumeJson | undefined
  readonly copy: Pick<VolumeLocationJson, 'Role' | 'TakenAt' | 'CopyOf'> | undefined
  readonly isAbandoned: boolean
  /** Infinity if no service has used it. */
  readonly rank: number
}

/**
 * Returns the locations, sorted by node name. A service's current volume is included even if its
 * node lacks it, so that nothing else is mistaken for it.
 */
export function locateVolume(
  store: Pick<StoreView, 'get'> | undefined,
  evidence: VolumeEvidence,
): VolumeLocationJson[] {
  const { name: Name, facts, disks } = evidence
  const factsByNode = Map.groupBy(facts, ({ nodeId }) => nodeId)
  const candidates = [...new Set([...factsByNode.keys(), ...disks.keys()])]
    .map((nodeId) => toCandidate(nodeId, factsByNode.get(nodeId) ?? [], disks))
    .filter(({ nodeId, disk, rank }) => {
      return disk !== undefined || !disks.has(nodeId) || rank === RANKS.current
    })
  const liveRank = Math.min(...candidates.map(({ rank }) => rank))
  const locations = candidates.map((candidate): VolumeLocationJson => {
    const Role = roleOf(candidate, liveRank)
    const services = candidate.facts.flatMap((fact) => {
      return fact.type === 'used' && fact.rank === liveRank ? (fact.service ?? []) : []
    })
    const Services = Role === 'live' ? [...new Set(services)].toSorted(byName) : []
    return { Name, ...describeNode(store, candidate), ...candidate.copy, Role, Services }
  })
  return locations.toSorted((a, b) => byName(a.Node, b.Node))
}

function toCandidate(
  nodeId: string,
  facts: readonly VolumeFact[],
  disks: VolumeEvidence['disks'],
): Candidate {
  const disk = disks.get(nodeId)
  const copy = describeCopy(facts, disk)
  const isAbandoned = facts.some(({ type }) => type === 'abandoned')
  const rank = Math.min(...facts.map((fact) => (fact.type === 'used' ? fact.rank : Infinity)))
  const isSuperseded = rank >= RANKS.finished && (copy !== undefined || isAbandoned)
  return { nodeId, facts, disk, copy, isAbandoned, rank: isSuperseded ? Infinity : rank }
}

/** The disk decides whether it is still a copy. The store knows the age of a copy of a copy. */
function describeCopy(
  facts: readonly VolumeFact[],
  disk: NodeVolumeJson | undefined,
): Candidate['copy'] {
  const fact = facts.find((candidate) => 'takenMs' in candidate)
  const marker = disk?.Copy
  if ((disk === undefined ? fact : marker) === undefined) return undefined
  return {
    Role: fact?.type ?? 'copy',
    TakenAt: fact?.takenMs === undefined ? marker?.CopiedAt : wallTimeText(fact.takenMs),
    CopyOf: fact?.originalNodeId ?? marker?.NodeID,
  }
}

function roleOf({ rank, copy, isAbandoned, disk }: Candidate, liveRank: number): VolumeRole {
  if (rank === liveRank && rank !== Infinity) return 'live'
  if (isAbandoned) return 'abandoned'
  if (copy !== undefined) return copy.Role
  if (disk !== undefined && disk.Containers.length > 0) return 'standalone'
  return rank !== Infinity || liveRank < RANKS.finished ? 'unused' : 'standalone'
}

function describeNode(
  store: Pick<StoreView, 'get'> | undefined,
  { nodeId: NodeID, facts, disk }: Candidate,
): Pick<VolumeLocationJson, 'NodeID' | 'Node' | 'NodeState'> {
  const node = store?.get('nodes', NodeID)
  const Node = node?.description.hostname ?? facts.find(({ hostname }) => hostname)?.hostname
  const storedState = node === undefined ? 'removed' : node.status.state === 'down' ? 'down' : 'up'
  return { NodeID, Node: Node ?? NodeID, NodeState: disk === undefined ? storedState : 'up' }
}
