/**
 * The trial's settings, saved by the old daemon for the new one. A later release reads them, so a
 * field may be added but never removed or redefined.
 */
import { join } from 'node:path'
import { writeFileDurably } from '../../base/durable-file.ts'
import { readJsonFile } from '../../base/json-file.ts'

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

/** Returns undefined if the attempt was not started over the mesh. */
export async function readTrialPlan(
  directory: string,
  attemptId: string,
): Promise<TrialPlan | undefined> {
  const plan = (await readJsonFile(join(directory, FILE_NAME))) as TrialPlan | undefined
  return plan?.attemptId === attemptId ? plan : undefined
}
