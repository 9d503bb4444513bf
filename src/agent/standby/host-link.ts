/** Tells the host which tasks of pairs are running, and passes their requests to the rules. */
import type { Logger } from '../../base/log.ts'
import { isTerminal } from '../../store/tables/tasks.ts'
import type { TaskRunner } from '../task-runner.ts'
import type { PairHost } from './interfaces.ts'
import type { PairSide } from './pair-side.ts'

interface Components {
  readonly log: Logger
  readonly host: PairHost
  runners(): readonly TaskRunner[]
}

export class HostLink {
  readonly #components: Components
  #job: Promise<void> | undefined
  #isFailing = false

  constructor(components: Components) {
    this.#components = components
  }

  /** Call it before any decision, because the tasks may have had requests without a daemon. */
  async open(sides: readonly PairSide[]): Promise<void> {
    await this.#logged(async () => {
      const counts = await this.#count(sides)
      for (const { pair, rule } of sides) if (counts.has(pair.id)) rule.onCountersFound()
    })
  }

  /** Does nothing while the previous update is in progress. */
  update(sides: readonly PairSide[]): void {
    this.#job ??= this.#logged(() => this.#follow(sides)).finally(() => (this.#job = undefined))
  }

  async settled(): Promise<void> {
    await this.#job
  }

  async #follow(sides: readonly PairSide[]): Promise<void> {
    const records = this.#components
      .runners()
      .flatMap(({ record }) => (isTerminal(record.status.state) ? [] : record))
    const paired = sides.flatMap(({ pairedTask }) => pairedTask ?? [])
    try {
      await this.#count(sides)
    } finally {
      await this.#components.host.follow(paired, records)
    }
  }

  async #count(sides: readonly PairSide[]): Promise<ReadonlyMap<string, number>> {
    let counts: ReadonlyMap<string, number> = new Map()
    try {
      counts = await this.#components.host.takeRequests(sides.map(({ pair }) => pair.id))
      return counts
    } finally {
      for (const { pair, rule } of sides) rule.onRequests(counts.get(pair.id))
    }
  }

  async #logged(work: () => Promise<void>): Promise<void> {
    try {
      await work()
      this.#isFailing = false
    } catch (err) {
      if (!this.#isFailing)
        this.#components.log.warn({ err }, 'cannot count the requests to a task with a standby')
      this.#isFailing = true
    }
  }
}
