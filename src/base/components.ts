/** The dependencies that most classes share, for their own `components` interfaces to extend. */
import type { Clock } from './clock.ts'
import type { Logger } from './log.ts'
import type { Random } from './random.ts'

export interface ClockAndLog {
  readonly clock: Clock
  readonly log: Logger
}

export interface BaseComponents extends ClockAndLog {
  readonly random: Random
}
