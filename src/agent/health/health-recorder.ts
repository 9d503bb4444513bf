/** Updates a task's health log. Failures are only logged, so a full disk does not stop the task. */
import type { Logger } from '../../base/log.ts'
import {
  resumeHealthLog,
  saveHealthLog,
  withResult,
  writeHealthLog,
  type HealthLog,
} from '../../runtime/health/health-log.ts'

interface RecordedTask {
  readonly id: string
  readonly directory: string
}

/** Records the checks of one run. Disposing of it saves the log to disk. */
export class HealthRecorder implements AsyncDisposable {
  readonly #logger: Logger
  readonly #task: RecordedTask
  #log: HealthLog = { failingStreak: 0, results: [] }
  #hasWarned = false

  private constructor(logger: Logger, task: RecordedTask) {
    this.#logger = logger
    this.#task = task
  }

  /** Continues the log that an earlier daemon or an earlier run left, if there is one. */
  static async open(logger: Logger, task: RecordedTask): Promise<HealthRecorder> {
    const recorder = new HealthRecorder(logger, task)
    await recorder.#attempt(async () => {
      recorder.#log = await resumeHealthLog(task.directory)
      await writeHealthLog(task.directory, recorder.#log)
    })
    return recorder
  }

  get failingStreak(): number {
    return this.#log.failingStreak
  }

  async add(result: HealthLog['results'][number], failingStreak: number): Promise<void> {
    this.#log = withResult(this.#log, result, failingStreak)
    await this.#attempt(() => writeHealthLog(this.#task.directory, this.#log))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#attempt(() => saveHealthLog(this.#task.directory, this.#log))
  }

  async #attempt(write: () => Promise<void>): Promise<void> {
    try {
      await write()
    } catch (error) {
      const fields = { err: error, task: this.#task.id }
      if (!this.#hasWarned) this.#logger.warn(fields, 'cannot record the results of a health check')
      this.#hasWarned = true
    }
  }
}
