/**
 * Removes the locks that a power cut or a killed restic has left.
 *
 * `restic unlock` cannot decide that. It removes every lock whose time is 30 minutes behind its own
 * clock, and every lock with its own host name whose PID it cannot find. It also cannot be given an
 * ID. It therefore runs only if all locks are known to be abandoned.
 *
 * Known weaknesses:
 * - A lock that appears just before `unlock` runs is removed too, if its clock is 30 minutes behind
 *   or it has the abandoned lock's host name. Without namespaces, or if a lock is damaged, every
 *   lock that appears at that moment is removed.
 * - A prune that was frozen for over an hour can resume without its lock, and delete data that a
 *   later snapshot uses. The next backup or check finds the loss.
 */
import * as z from 'zod'
import { readTextFile } from '../../base/json-file.ts'
import { tryParseJson } from '../../base/json.ts'
import { SILENCE_MS, type LockRecords } from './lock-records.ts'
import type { Restic } from './restic-commands.ts'

/** A lock that cannot be read gets the longer wait. */
const lockSchema = z
  .object({ hostname: z.string(), pid: z.int(), exclusive: z.boolean() })
  .catch({ hostname: '', pid: 0, exclusive: false })

/** Returns false if it has removed no lock, or if a new one has appeared. */
export async function maybeRemoveLocks(restic: Restic, records: LockRecords): Promise<boolean> {
  const ids = await restic.list('locks')
  if (ids.length === 0) return false
  for (const id of ids) records.see(id)
  const hostnames = new Set<string>()
  for (const id of ids) {
    const { output } = await restic.run(['cat', 'lock', '--no-lock', id])
    const { hostname, pid, exclusive } = lockSchema.parse(tryParseJson(output))
    const hasEnded = records.isOwn(hostname) && !(await isRestic(pid))
    if (!hasEnded && records.ageMs(id) < SILENCE_MS[exclusive ? 'exclusive' : 'shared'])
      return false
    hostnames.add(hostname)
  }
  // Under the holder's name, restic finds its lock stale, but spares one that has just appeared.
  // The last resort is for damaged locks, and for a node that cannot create namespaces.
  const steps = [...(restic.canRename ? hostnames : []), undefined].filter((name) => name !== '')
  for (const hostname of steps) {
    const left = await restic.list('locks')
    if (left.length === 0) break
    if (left.some((id) => !ids.includes(id))) return false
    const args = hostname === undefined ? ['unlock', '--remove-all'] : ['unlock']
    restic.output(await restic.run(args, { hostname, hidesProcesses: true }))
  }
  return true
}

async function isRestic(pid: number): Promise<boolean> {
  return (await readTextFile(`/proc/${pid}/cmdline`))?.includes('restic') ?? false
}
