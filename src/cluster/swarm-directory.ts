/**
 * The contents of `<data>/swarm`, and how they are removed:
 *
 *   node.key         the node's identity
 *   unlock-key.tpm   the unlock key, sealed to the TPM (`--unlock-tpm`)
 *   data.key         the cluster's data key, on managers
 *   membership.json  exists while this node is in a swarm
 *   raft, snapshots  the node's replica
 *   removal.txt      why the node is no longer in a swarm (then the only file)
 *   damage.txt       why this node must not vote
 *
 * A node ID is never used with two Raft logs, because acknowledged entries must not vanish under
 * the same ID. A node that leaves therefore deletes its key before its log. However, a node whose
 * join attempt ended before it had a log keeps its key. The node may have been admitted without
 * receiving the reply, and the key lets the manager recognise the node when it retries with a
 * one-time token.
 */
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { removeDurably } from '../host/files/durable-directory.ts'
import { writeFileDurably } from '../base/durable-file.ts'
import { SwarmError, isSwarmError } from '../base/errors.ts'
import type { Logger } from '../base/log.ts'
import { erasingOldContent, readPrivateFile } from '../identity/key-file.ts'
import { MEMBERSHIP_FILE } from './membership-file.ts'
import { listDirectory } from '../base/json-file.ts'
import { removeTree } from '../host/files/tree-removal.ts'

export const NODE_KEY_FILE = 'node.key'
export const SEALED_KEY_FILE = 'unlock-key.tpm'
export const RAFT_DIRECTORY = 'raft'
export const SNAPSHOTS_DIRECTORY = 'snapshots'

/** Adds the location of the damage to an error from opening the Raft stores. */
export function locateDamage(directory: string, cause: unknown): unknown {
  if (!isSwarmError(cause, 'STORAGE_CORRUPT')) return cause
  const paths = [RAFT_DIRECTORY, SNAPSHOTS_DIRECTORY].map((name) => join(directory, name))
  return new SwarmError(cause.code, `a file in ${paths.join(' or ')} is damaged`, { cause })
}

/** Records why the node is no longer in a swarm. It is deleted on the next init or join. */
const REMOVAL_FILE = 'removal.txt'

/** Saves the reason for a removal, so that it can still be shown after a restart. */
export async function writeRemovalReason(directory: string, reason: string): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o700 })
  await writeFileDurably(join(directory, REMOVAL_FILE), new TextEncoder().encode(reason))
}

/**
 * Returns the reason for the removal, or undefined if there has been none since the last init or
 * join.
 */
export async function readRemovalReason(directory: string): Promise<string | undefined> {
  const bytes = await readPrivateFile(join(directory, REMOVAL_FILE))
  return bytes && new TextDecoder().decode(bytes)
}

/** Records log corruption that could only be detected while the node was connected to the swarm. */
const DAMAGE_FILE = 'damage.txt'

/**
 * Persists `cause` if it is a corruption error. Without this record, a restarted node could vote
 * before it detects the corruption again.
 */
export async function recordDamage(
  directory: string,
  cause: SwarmError,
  log: Logger,
): Promise<void> {
  if (cause.code !== 'STORAGE_CORRUPT') return
  try {
    const reason = new TextEncoder().encode(cause.message)
    await writeFileDurably(join(directory, DAMAGE_FILE), reason)
  } catch (error) {
    log.error({ err: error }, 'could not record that the raft log is corrupt')
  }
}

/** @throws STORAGE_CORRUPT if corruption was recorded earlier */
export async function assertUndamaged(directory: string): Promise<void> {
  const bytes = await readPrivateFile(join(directory, DAMAGE_FILE))
  if (bytes !== undefined) throw new SwarmError('STORAGE_CORRUPT', new TextDecoder().decode(bytes))
}

/** Removes the files of a failed init or join. The node key is kept if there is no Raft log yet. */
export async function clearFailedAttempt(directory: string): Promise<void> {
  const names = await listDirectory(directory)
  if (names.includes(RAFT_DIRECTORY) || names.includes(SNAPSHOTS_DIRECTORY)) {
    await removeSwarmDirectory(directory)
    return
  }
  for (const name of names) {
    if (name !== NODE_KEY_FILE) await removeTree(join(directory, name))
  }
}

/**
 * Checks that a node that had a Raft log still has it. Otherwise a new log would start from a
 * snapshot or from scratch, and the node could vote twice in one term. @throws STORAGE_CORRUPT
 */
export async function assertLogExists(directory: string): Promise<void> {
  const path = join(directory, RAFT_DIRECTORY)
  if ((await listDirectory(path)).length > 0) return
  throw new SwarmError('STORAGE_CORRUPT', `raft log ${path} is missing`)
}

/**
 * Deletes the swarm's data. The membership file goes first, so that a crash halfway through leaves
 * a node that is not in a swarm.
 */
export async function removeSwarmDirectory(directory: string): Promise<void> {
  await removeDurably(join(directory, MEMBERSHIP_FILE))
  await removeDurably(join(directory, NODE_KEY_FILE))
  await removeSealedKey(directory)
  await removeDurably(directory)
}

/** Erases the unlock key that is sealed to the TPM. Returns false if there is none. */
export async function removeSealedKey(directory: string): Promise<boolean> {
  const path = join(directory, SEALED_KEY_FILE)
  if (!existsSync(path)) return false
  await erasingOldContent(path, () => removeDurably(path))
  return true
}
