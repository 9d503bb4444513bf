/** What a run has done so far. It is saved after each step, so that another run can resume. */
import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Usage } from './box.ts'
import type { WeekPlan } from './plan.ts'
import type { History } from './week.ts'

export interface Round extends WeekPlan {
  /** The simulated time that the site needed for its retries. */
  readonly waitedMs: number
  /** The kinds of problem in `status` at the end of the round. */
  readonly problems: readonly string[]
  /** One entry for each machine. */
  readonly usage: readonly Usage[]
}

export interface Journal extends History {
  /** The last week that has begun. An interrupted round is repeated in the next week. */
  week: number
  /** The true time. */
  nowMs: number
  readonly rounds: Round[]
  /** The rounds that have failed in earlier runs, and why. */
  readonly failures: string[]
}

const FILE = 'journal.json'

export function readJournal(directory: string): Journal | undefined {
  const path = join(directory, FILE)
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as Journal) : undefined
}

export function writeJournal(directory: string, journal: Journal): void {
  const path = join(directory, FILE)
  writeFileSync(`${path}.new`, JSON.stringify(journal))
  renameSync(`${path}.new`, path)
}
