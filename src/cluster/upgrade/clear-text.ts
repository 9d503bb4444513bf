/**
 * Releases before 0.2.0 wrote services' environment variables to every node's log in clear text.
 * Once the swarm has sealed them (`seal-clear-text.ts`), each node erases the older history from
 * its disk. A marker file records that the erasure is pending, so that it still happens after a
 * crash. `skein doctor` reads the marker.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import type { Loop } from '../../store/loops/loop.ts'
import type { StoreView } from '../../store/view.ts'
import type { SwarmRaft } from '../swarm-raft.ts'

/** A marker in the swarm directory that means clear text may remain on this disk. */
export const CLEAR_TEXT_FILE = 'clear-text'

/** Delay before erasing is retried if a transfer was still using the history. */
const RETRY_MS = 5_000

interface Components {
  readonly store: StoreView
  readonly raft: Pick<SwarmRaft, 'eraseHistory'>
  readonly log: Logger
}

/** Watches the cluster object and erases the history once the swarm has sealed everything. */
export function clearTextLoop({ store, raft, log }: Components, directory: string): Loop {
  const path = join(directory, CLEAR_TEXT_FILE)
  let mayRemain = existsSync(path) || isUnsealed(store.cluster())
  const pass = async (): Promise<number> => {
    if (isUnsealed(store.cluster())) {
      mayRemain = true
      if (!existsSync(path)) await writeFileDurably(path, new Uint8Array())
    } else if (mayRemain && store.cluster() !== undefined) {
      try {
        await raft.eraseHistory()
      } catch (error) {
        if (isSwarmError(error, 'UNAVAILABLE')) return RETRY_MS
        throw error
      }
      await rm(path, { force: true })
      mayRemain = false
      log.info({}, 'erased clear-text environments from this disk')
    }
    return Infinity
  }
  return {
    name: 'clear text erasure',
    runsOn: 'all',
    isCore: true,
    wakesOn: ({ table, before }) => {
      // A node that is catching up can apply the whole clear-text period between two passes.
      if (table === 'cluster') mayRemain ||= isUnsealed(before)
      return table === 'cluster'
    },
    load: () => ({ pass }),
  }
}

function isUnsealed(cluster: ReturnType<StoreView['cluster']>): boolean {
  return cluster !== undefined && cluster.clearUntil === undefined
}
