/**
 * Applies the swarm's Raft settings (`swarm update --snapshot-interval`) to this member's log.
 * Clients always send Docker's default values, so those are treated as unset and Skein's own
 * defaults apply.
 */
import type { Raft } from '../raft/index.ts'
import type { StoreView } from '../store/view.ts'

const DOCKER_SNAPSHOT_INTERVAL = 10_000
const DOCKER_TRAILING_ENTRIES = 500

/** The subset of Raft that is needed to change its configuration. */
type ReloadableRaft = Pick<Raft<unknown>, 'reloadableConfig' | 'reloadConfig'>

/** Reconfigures Raft whenever the swarm's settings change. */
export class RaftSettings {
  readonly #raft: ReloadableRaft
  readonly #store: StoreView
  readonly #defaults: ReloadableRaft['reloadableConfig']
  readonly #unsubscribe: () => void

  constructor({ raft, store }: { readonly raft: ReloadableRaft; readonly store: StoreView }) {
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
      snapshotThreshold: userValue(interval, DOCKER_SNAPSHOT_INTERVAL) ?? snapshotThreshold,
      trailingEntries: userValue(trailing, DOCKER_TRAILING_ENTRIES) ?? trailingEntries,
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
