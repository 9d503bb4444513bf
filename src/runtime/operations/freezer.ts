/** Holds all processes of a container by its cgroup, in either version. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { delay } from '../../base/clock.ts'
import type { Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { cgroupsOf } from './cgroup.ts'

/** Longest wait for a process that the kernel cannot hold at once, milliseconds. */
const FREEZE_MS = 10_000
const POLL_MS = 10

/** A file that says and sets the state, and how. */
interface Freezer {
  readonly file: string
  readonly words: { readonly frozen: string; readonly thawed: string }
  /** Says whether it has come to that. */
  readonly reached: { readonly file: string; readonly frozen: RegExp }
}

async function freezerOf(pid: number, id: string): Promise<Freezer | undefined> {
  const cgroups = await cgroupsOf(pid, id)
  const first = cgroups.get('freezer')
  if (first !== undefined) {
    const file = join(first, 'freezer.state')
    const words = { frozen: 'FROZEN', thawed: 'THAWED' }
    return { file, words, reached: { file, frozen: /^FROZEN/ } }
  }
  const unified = cgroups.get('unified')
  if (unified === undefined) return undefined
  return {
    file: join(unified, 'cgroup.freeze'),
    words: { frozen: '1', thawed: '0' },
    reached: { file: join(unified, 'cgroup.events'), frozen: /^frozen 1$/m },
  }
}

/** Whether the container `id` with the first process `pid` is held. */
export async function isFrozen(pid: number, id: string): Promise<boolean> {
  const freezer = await freezerOf(pid, id)
  return freezer !== undefined && (await hasFrozen(freezer))
}

/** @throws UNAVAILABLE it has no cgroup, or cannot be held */
export async function setFrozen(
  clock: Clock,
  { pid, id }: { readonly pid: number; readonly id: string },
  isWanted: boolean,
): Promise<void> {
  const freezer = await freezerOf(pid, id)
  if (freezer === undefined) {
    const reason = 'this node has no cgroups for its containers'
    throw new SwarmError('UNAVAILABLE', `container ${id}: it cannot be paused: ${reason}`)
  }
  const { file, words } = freezer
  const end = clock.monotonicMs() + FREEZE_MS
  await writeFile(file, isWanted ? words.frozen : words.thawed)
  while ((await hasFrozen(freezer)) !== isWanted) {
    if (clock.monotonicMs() > end) {
      await writeFile(file, words.thawed)
      throw new SwarmError('TIMED_OUT', `container ${id}: a process of it cannot be held now`)
    }
    await delay(clock, POLL_MS)
  }
}

async function hasFrozen({ reached: { file, frozen } }: Freezer): Promise<boolean> {
  return frozen.test((await readTextFile(file)) ?? '')
}
