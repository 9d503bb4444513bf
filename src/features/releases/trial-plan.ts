/**
 * The trial's settings, saved by the old daemon for the new one. A later release reads them, so a
 * field may be added but never removed or redefined.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { damagedFileError, setAside } from '../../base/damaged-file.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile } from '../../base/json-file.ts'
import type { Logger } from '../../base/log.ts'

export interface TrialPlan {
  readonly attemptId: string
  /** The copy of the new executable that a confirmation makes unnecessary, as a relative path. */
  readonly staged: string
  /** The newest format that the old release reads. */
  readonly format: number
  readonly stableMs?: number | undefined
  /** The checks that the old daemon failed too, and that are not held against the new one. */
  readonly excused: readonly string[]
}

const FILE_NAME = 'trial-plan.json'

export function writeTrialPlan(directory: string, plan: TrialPlan): Promise<void> {
  return writeFileDurably(join(directory, FILE_NAME), Buffer.from(JSON.stringify(plan)))
}

/**
 * Returns undefined if the attempt was not started over the mesh.
 * @throws STORAGE_CORRUPT, because without its plan a trial could store data in a format that the
 * old release cannot read
 */
export async function readTrialPlan(
  log: Logger,
  directory: string,
  attemptId: string,
): Promise<TrialPlan | undefined> {
  const path = join(directory, FILE_NAME)
  const plan = (await readJsonFile(path)) as TrialPlan | undefined
  if (plan === undefined && existsSync(path)) {
    await setAside(log, path, 'the upgrade is rolled back')
    throw damagedFileError(path, 'start the upgrade again')
  }
  return plan?.attemptId === attemptId ? plan : undefined
}
