import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/log.ts'
import type { Random } from '../../base/random.ts'
import type { EventLog } from '../../base/event-log.ts'
import type { CleanUps } from '../../host/clean-ups.ts'
import type { DaemonOptions } from '../../setup/daemon-options.ts'
import type { NodeLimitations } from '../../setup/system/limitations.ts'
import type { ForwardRefs } from './forward-refs.ts'

/** The context shared by all start-up steps. */
export interface Startup {
  readonly options: DaemonOptions
  /** The dependencies that nearly every component takes. */
  readonly base: {
    readonly clock: Clock
    readonly random: Random
    readonly log: Logger
    readonly events: EventLog
    readonly limitations: NodeLimitations
    readonly cleanUps: CleanUps
  }
  /**
   * Each step registers the resources that it starts here. They are disposed of in reverse order at
   * shutdown.
   */
  readonly started: AsyncDisposableStack
  readonly refs: ForwardRefs
}
