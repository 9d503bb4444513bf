/**
 * What stands in `<data>/swarm`, and how it goes:
 *
 *   node.key         the node's identity             data.key    the cluster's, on managers
 *   membership.json  this node is in a swarm         raft, snapshots  its replica
 *   removal.txt      alone: why it no longer is      damage.txt  why this node must not vote
 *
 * A node id is never used with two Raft logs: a log that was acknowledged must not vanish under the
 * same name. So a node that leaves deletes its key, before its log. But a node whose attempt to
 * join ended before it had a log keeps its key: it may have been admitted without hearing of it,
 * and is known by its key when it asks again with a token that admits only one node.
 */
import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { removeDurably } from '../host/files/durable-directory.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { readPrivateFile } from '../identity/key-file.ts'
import { FileSnapshotStore, LevelLogStore } from '../raft/index.ts'
import type { Stores } from '../raft/index.ts'
import { MEMBERSHIP_FILE } from './membership-file.ts'

/** File of the node's key. */
export const NODE_KEY_FILE = 'node.key'
/** Directory of the Raft log. */
const RAFT_DIRECTORY = 'raft'
/** Directory of the snapshots. */
const SNAPSHOTS_DIRECTORY = 'snapshots'

/** Where the replica in `directory` is kept. */
export function raftStores(directory: string, log: Logger): Stores {
  return {
    logStore: new LevelLogStore({ location: join(directory, RAFT_DIRECTORY), log }),
    snapshotStore: new FileSnapshotStore({ directory: join(directory, SNAPSHOTS_DIRECTORY) }),
  }
}

/** Why a node is in no swarm any more; gone when it enters one. */
const REMOVAL_FILE = 'removal.txt'

/** Keeps the reason of a removal for whoever looks later. */
export async function writeRemoval(directory: string, reason: string): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 })
  await writeFileDurably(join(directory, REMOVAL_FILE), new TextEncoder().encode(reason))
}

/** The reason of the last removal; undefined: there was none since a swarm was entered. */
export async function readRemoval(directory: string): Promise<string | undefined> {
  const bytes = await readPrivateFile(join(directory, REMOVAL_FILE))
  return bytes && new TextDecoder().decode(bytes)
}

/** What was found wrong with the log while the swarm was there to tell. */
const DAMAGE_FILE = 'damage.txt'

/** Keeps what a member failed of if that is damage: no later start votes until it is found anew. */
export async function noteDamage(directory: string, cause: SwarmError, log: Logger): Promise<void> {
  if (cause.code !== 'STORAGE_CORRUPT') return
  try {
    const reason = new TextEncoder().encode(cause.message)
    await writeFileDurably(join(directory, DAMAGE_FILE), reason)
  } catch (error) {
    log.error({ err: errorText(error) }, 'the damage of the log could not be noted')
  }
}

/** @throws STORAGE_CORRUPT when the log was found to be damaged before */
export async function assertUndamaged(directory: string): Promise<void> {
  const bytes = await readPrivateFile(join(directory, DAMAGE_FILE))
  if (bytes !== undefined) throw new SwarmError('STORAGE_CORRUPT', new TextDecoder().decode(bytes))
}

/** Removes what an attempt to found or join a swarm left, but the key of a node without a log. */
export async function clearAttempt(directory: string): Promise<void> {
  const names = await namesIn(directory)
  if (names.includes(RAFT_DIRECTORY) || names.includes(SNAPSHOTS_DIRECTORY)) {
    await removeSwarmDirectory(directory)
    return
  }
  for (const name of names) {
    if (name !== NODE_KEY_FILE) await rm(join(directory, name), { recursive: true, force: true })
  }
}

/**
 * Asked of a node that had a Raft log: another one would begin anew, from a snapshot or from
 * nothing, and the node could vote twice. @throws STORAGE_CORRUPT
 */
export async function assertLogThere(directory: string): Promise<void> {
  const path = join(directory, RAFT_DIRECTORY)
  if ((await namesIn(path)).length > 0) return
  throw new SwarmError('STORAGE_CORRUPT', `raft log ${path}: is missing`)
}

/** Forgets the swarm: the membership first, so that a crash half-way leaves a node in no swarm. */
export async function removeSwarmDirectory(directory: string): Promise<void> {
  await removeDurably(join(directory, MEMBERSHIP_FILE))
  await removeDurably(join(directory, NODE_KEY_FILE))
  await removeDurably(directory)
}

async function namesIn(directory: string): Promise<readonly string[]> {
  try {
    return await readdir(directory)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return []
    throw error
  }
}
