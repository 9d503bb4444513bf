/** Chooses what happens in each round. */
import { at } from '../../src/base/assert.ts'
import { seededRandom } from '../../src/base/random.ts'

/** `old` is the day of the installation. Only a `right` clock is synchronised. */
export type BootClock = 'right' | 'old' | '1970' | 'ahead'

export interface WeekPlan {
  readonly cut: 'primary' | 'standby' | 'site'
  /** If set, the power fails this long after the update, the job and the backup have become due. */
  readonly earlyCutMs: number | undefined
  /** The clock of each machine, if it boots. */
  readonly clocks: readonly BootClock[]
  readonly restoresBackup: boolean
}

const CUTS = ['primary', 'primary', 'site', 'site', 'standby'] as const
const CLOCKS = [
  'old',
  'old',
  'old',
  'old',
  'old',
  '1970',
  '1970',
  'ahead',
  'right',
  'right',
] as const
const EARLY_CUT_MS_MAX = 8_000
const RESTORE_INTERVAL = 10

export function planWeek(seed: number, round: number): WeekPlan {
  const random = seededRandom(seed * 1_000 + round)
  const pick = <T>(choices: readonly T[]): T => at(choices, random.integer(choices.length))
  return {
    cut: pick(CUTS),
    // This includes every other round that restores a backup.
    earlyCutMs: round % 4 === 2 ? random.integer(EARLY_CUT_MS_MAX) : undefined,
    clocks: [pick(CLOCKS), pick(CLOCKS)],
    restoresBackup: round % RESTORE_INTERVAL === 0,
  }
}
