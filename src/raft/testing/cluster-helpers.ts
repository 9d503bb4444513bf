/** Helpers for tests that use a `MemoryCluster`. */
import { at } from '../base/assert.ts'
import { isRaftError } from '../base/errors.ts'
import type { Entry } from '../core/log/entry.ts'
import type { MemoryCluster } from './memory-cluster.ts'
import type { Observation } from '../runtime/observability/observations.ts'
import type { ServerId } from '../runtime/interfaces.ts'
import type { Raft } from '../runtime/raft.ts'

/** Options for frequent snapshots with a short trailing log. */
export const SMALL_SNAPSHOTS = { snapshotThreshold: 50, trailingEntries: 10 }

/** Encodes a command or a chunk of state. */
export function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text)
}

/** Returns `count` commands, starting with `c<from>`. */
export function numberedCommands(from: number, count: number): string[] {
  return Array.from({ length: count }, (_, position) => `c${from + position}`)
}

/** Returns the IDs of all members except `id`. */
export function others(cluster: MemoryCluster, id: ServerId): ServerId[] {
  return [...cluster.nodes.keys()].filter((other) => other !== id)
}

/** Returns a member other than the leader. */
export function follower(cluster: MemoryCluster, leader: { readonly id: ServerId }): Raft<number> {
  return cluster.raft(at(others(cluster, leader.id), 0))
}

/** Returns the error code that `promise` rejects with, or `ok` if it resolves. */
export async function errorCodeOf(promise: Promise<unknown>): Promise<string> {
  try {
    await promise
    return 'ok'
  } catch (error) {
    return isRaftError(error) ? error.code : String(error)
  }
}

/** Like `errorCodeOf`, but advances the clock while waiting. */
export function runAndGetErrorCode(
  cluster: MemoryCluster,
  promise: Promise<unknown>,
): Promise<string> {
  return cluster.settled(errorCodeOf(promise))
}

/**
 * Returns each running member's log entries, limited to the committed range that all members still
 * have.
 */
async function readCommonLogs(cluster: MemoryCluster): Promise<readonly (readonly Entry[])[]> {
  const from = Math.max(...cluster.running.map((raft) => raft.stats().firstIndex))
  const to = Math.min(...cluster.running.map(({ commitIndex }) => commitIndex))
  return Promise.all(cluster.running.map(({ id }) => cluster.node(id).logStore.read(from, to + 1)))
}

/**
 * Returns true if all members have the same log and state, including every acknowledged command.
 * Each of hashicorp's fuzzy tests ends with these checks.
 */
export async function isConsistent(
  cluster: MemoryCluster,
  acknowledged: readonly string[],
): Promise<boolean> {
  await cluster.leader()
  await cluster.converged()
  const [first, ...otherLogs] = (await readCommonLogs(cluster)).map((entries) =>
    JSON.stringify(entries),
  )
  const machines = cluster.running.map(({ id }) => cluster.commands(id).join())
  const applied = new Set(cluster.commands(at(cluster.running, 0).id))
  const isSame = otherLogs.every((item) => item === first) && new Set(machines).size === 1
  return isSame && acknowledged.every((command) => applied.has(command))
}

/** Applies `commands` in the background, and adds the acknowledged ones to `results`. */
export function writeAll(raft: Raft<number>, commands: readonly string[], results: string[]): void {
  for (const command of commands) {
    raft.apply(bytes(command), { timeoutMs: 20_000 }).then(
      () => results.push(command),
      () => undefined,
    )
  }
}

/**
 * Streams a state for `restore`.
 *
 * @yields the encoded chunks
 */
export async function* source(...chunks: readonly string[]): AsyncGenerator<Uint8Array> {
  for (const chunk of chunks) yield bytes(chunk)
}

/** Reads a stream of observations into a list. */
export async function collect(
  stream: AsyncIterable<Observation>,
  results: Observation[],
): Promise<readonly Observation[]> {
  for await (const item of stream) results.push(item)
  return results
}
