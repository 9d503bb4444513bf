/** The clock, random source and logger that components depend on, and their defaults. */
import { systemClock, type Clock } from './clock.ts'
import { silentLogger, type Logger } from './log.ts'
import { systemRandom, type Random } from './random.ts'

/** Dependencies shared by all components. */
export interface Environment {
  /** Defaults to the system clock. */
  readonly clock: Clock
  /** Defaults to the operating system's generator. */
  readonly random: Random
  /** Defaults to a logger that discards everything. A pino logger can be passed as is. */
  readonly log: Logger
}

/** Returns `components` with defaults filled in. */
export function withDefaultEnvironment<T extends Partial<Environment>>(
  components: T,
): T & Environment {
  const { clock = systemClock, random = systemRandom, log = silentLogger } = components
  return { ...components, clock, random, log }
}
