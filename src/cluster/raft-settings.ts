/**
 * Applies the swarm's Raft settings (`swarm update --snapshot-interval`) to this member's log.
 * Clients always send Docker's defaults, so those values select Skein's own defaults.
 */
import type { Raft } from '../raft/index.ts'
import type { StoreView } from '../store/view.ts'

const SNAPSHOT_INTERVAL_DEFAULT = 10_000
const TRAILING_ENTRIES_DEFAULT = 500

/** The subset of Raft that is needed to change its configuration. */
type SettableRaft = Pick<Raft<unknown>, 'reloadableConfig' | 'reloadConfig'>

/** Reconfigures Raft whenever the swarm's settings change. */
export class RaftSettings {
  readonly #raft: SettableRaft
  readonly #store: StoreView
  readonly #defaults: SettableRaft['reloadableConfig']
  readonly #unsubscribe: () => void

  constructor({ raft, store }: { readonly raft: SettableRaft; readonly store: StoreView }) {
    this.#raft = raft
    this.#store = store
    this.#defaults = raft.reloadableConfig
    this.#unsubscribe = store.onCommit((commit) => {
      const isRelevant =
        commit.type === 'restored' || commit.changes.some(({ table }) => table === 'cluster')
      if (isRelevant) this.#apply()
    })
    this.#apply()
  }

  stop(): Promise<void> {
    this.#unsubscribe()
    return Promise.resolve()
  }

  #apply(): void {
    const { SnapshotInterval: interval = 0, LogEntriesForSlowFollowers: trailing = 0 } =
      this.#store.cluster()?.spec.Raft ?? {}
    const { snapshotThreshold, trailingEntries } = this.#defaults
    const next = {
      snapshotThreshold: userValue(interval, SNAPSHOT_INTERVAL_DEFAULT) ?? snapshotThreshold,
      trailingEntries: userValue(trailing, TRAILING_ENTRIES_DEFAULT) ?? trailingEntries,
    }
    const { reloadableConfig: current } = this.#raft
    const isSame =
      current.snapshotThreshold === next.snapshotThreshold &&
      current.trailingEntries === next.trailingEntries
    if (!isSame) this.#raft.reloadConfig(next)
  }
}

/** Returns undefined if the value is unset or is Docker's default. */
function userValue(value: number, dockerDefault: number): number | undefined {
  return value === 0 || value === dockerDefault ? undefined : value
}
