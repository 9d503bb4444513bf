import { dirname, join } from 'node:path'
import type { Logger } from '../base/log.ts'
import { FileSnapshotStore, type Stores } from '../raft/index.ts'
import { ReservedLogStore } from './reserved-log-store.ts'
import { RAFT_DIRECTORY, SNAPSHOTS_DIRECTORY } from './swarm-directory.ts'

/** Returns the Raft stores of the replica in `directory`. */
export function raftStores(directory: string, log: Logger): Stores {
  return {
    logStore: new ReservedLogStore({
      location: join(directory, RAFT_DIRECTORY),
      dataDirectory: dirname(directory),
      log,
    }),
    snapshotStore: new FileSnapshotStore({ directory: join(directory, SNAPSHOTS_DIRECTORY), log }),
  }
}
