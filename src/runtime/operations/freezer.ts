/** Pauses and resumes all processes of a container with the cgroup freezer (version 1 or 2). */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import type { Thaw } from '../../host/keeper/keeper.ts'
import { findCgroups } from './cgroup.ts'

/** How long to wait for a process that the kernel cannot freeze immediately. */
const FREEZE_TIMEOUT_MS = 10_000
const POLL_MS = 10

/** The control file that sets the state, and the values to write to it. */
interface Freezer {
  readonly file: string
  readonly values: { readonly frozen: string; readonly thawed: string }
  /** The file that reports whether freezing has completed. */
  readonly status: { readonly file: string; readonly frozen: RegExp }
}

async function findFreezer(pid: number, id: string): Promise<Freezer | undefined> {
  const cgroups = await findCgroups(pid, id)
  const legacy = cgroups.get('freezer')
  if (legacy !== undefined) {
    const file = join(legacy, 'freezer.state')
    const values = { frozen: 'FROZEN', thawed: 'THAWED' }
    return { file, values, status: { file, frozen: /^FROZEN/ } }
  }
  const unified = cgroups.get('unified')
  if (unified === undefined) return undefined
  return {
    file: join(unified, 'cgroup.freeze'),
    values: { frozen: '1', thawed: '0' },
    status: { file: join(unified, 'cgroup.events'), frozen: /^frozen 1$/m },
  }
}

/** Returns the file that says whether the container is frozen, if it has a freezer. */
export async function freezerStatusPath(pid: number, id: string): Promise<string | undefined> {
  return (await findFreezer(pid, id))?.status.file
}

export async function howToThaw(pid: number, id: string): Promise<Thaw | undefined> {
  const freezer = await findFreezer(pid, id)
  return freezer && ['write', freezer.file, freezer.values.thawed]
}

/** Whether container `id`, whose init process is `pid`, is frozen. */
export async function isFrozen(pid: number, id: string): Promise<boolean> {
  const freezer = await findFreezer(pid, id)
  return freezer !== undefined && (await hasFrozen(freezer))
}

/**
 * Freezes or thaws the container, and waits until the change has taken effect.
 * @throws UNAVAILABLE if the container has no cgroup, TIMED_OUT if it does not freeze in time
 */
export async function setFrozen(
  clock: Clock,
  { pid, id }: { readonly pid: number; readonly id: string },
  frozen: boolean,
): Promise<void> {
  const freezer = await findFreezer(pid, id)
  if (freezer === undefined) {
    const reason = 'this node has no cgroups for its containers'
    throw new SwarmError('UNAVAILABLE', `cannot pause container ${id}: ${reason}`)
  }
  const { file, values } = freezer
  const deadline = clock.monotonicMs() + FREEZE_TIMEOUT_MS
  await writeFile(file, frozen ? values.frozen : values.thawed)
  while ((await hasFrozen(freezer)) !== frozen) {
    if (clock.monotonicMs() > deadline) {
      await writeFile(file, values.thawed)
      throw new SwarmError('TIMED_OUT', `container ${id}: timed out while freezing its processes`)
    }
    await delay(clock, POLL_MS)
  }
}

async function hasFrozen({ status: { file, frozen } }: Freezer): Promise<boolean> {
  return frozen.test((await readTextFile(file)) ?? '')
}
