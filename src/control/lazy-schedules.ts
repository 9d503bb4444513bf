/** Loads and runs the schedule loop (`schedules/`) on the leader once any job has a schedule. */
import { LatestTask } from '../base/latest-task.ts'
import type { Change } from '../store/view.ts'
import type { ScheduleComponents, ScheduleLoop } from '../features/schedules/schedule-loop.ts'

export class LazySchedules {
  readonly #components: ScheduleComponents
  readonly #loading: LatestTask<void>
  #loop: ScheduleLoop | undefined
  #unsubscribe: (() => void) | undefined

  constructor(components: ScheduleComponents) {
    this.#components = components
    this.#loading = new LatestTask(
      () => this.#maybeLoad(),
      (error) => components.log.error({ err: error }, 'could not load job schedules'),
    )
  }

  start(): void {
    this.#unsubscribe = this.#components.store.onCommit((commit) => {
      if (commit.type === 'restored' || commit.changes.some(isScheduled)) this.#loading.request()
    })
    this.#loading.request()
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    await this.#loading.settled()
    await this.#loop?.stop()
  }

  async #maybeLoad(): Promise<void> {
    if (this.#loop !== undefined) return
    if (!this.#components.store.list('services').some((job) => job.scheduleStatus)) return
    const { ScheduleLoop } = await import('../features/schedules/schedule-loop.ts')
    this.#loop = new ScheduleLoop(this.#components)
  }
}

function isScheduled(change: Change): boolean {
  return change.table === 'services' && change.after?.scheduleStatus !== undefined
}
