/**
 * Applies the swarm's Raft settings (`swarm update --snapshot-interval`) to this member's log.
 * Clients always send Docker's default values, so those are treated as unset and Skein's own
 * defaults apply.
 */
import type { Raft } from '../raft/index.ts'
import type { Loop } from '../store/loops/loop.ts'
import type { StoreView } from '../store/view.ts'

const DOCKER_SNAPSHOT_INTERVAL = 10_000
const DOCKER_TRAILING_ENTRIES = 500

/** The subset of Raft that is needed to change its configuration. */
type ReloadableRaft = Pick<Raft<unknown>, 'reloadableConfig' | 'reloadConfig'>

/** Reconfigures Raft whenever the swarm's settings change. */
export function raftSettingsLoop(raft: ReloadableRaft, store: StoreView): Loop {
  const { snapshotThreshold, trailingEntries } = raft.reloadableConfig
  const pass = (): void => {
    const { SnapshotInterval: interval = 0, LogEntriesForSlowFollowers: trailing = 0 } =
      store.cluster()?.spec.Raft ?? {}
    const next = {
      snapshotThreshold: userValue(interval, DOCKER_SNAPSHOT_INTERVAL) ?? snapshotThreshold,
      trailingEntries: userValue(trailing, DOCKER_TRAILING_ENTRIES) ?? trailingEntries,
    }
    const { reloadableConfig: current } = raft
    const isSame =
      current.snapshotThreshold === next.snapshotThreshold &&
      current.trailingEntries === next.trailingEntries
    if (!isSame) raft.reloadConfig(next)
  }
  return {
    name: 'Raft settings',
    runsOn: 'all',
    isCore: true,
    wakesOn: ['cluster'],
    load: () => ({ pass }),
  }
}

/** Returns undefined if the value is unset or is Docker's default. */
function userValue(value: number, dockerDefault: number): number | undefined {
  return value === 0 || value === dockerDefault ? undefined : value
}
