/** Stops the containers that the memory guard chooses, and reports the latest one as a problem. */
import type { Timer } from '../../base/clock.ts'
import type { ClockAndLog } from '../../base/components.ts'
import type { TaskLifecycle } from '../../runtime/executor.ts'
import { markEvicted } from '../../runtime/task-runs.ts'
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'
import { slotName } from '../../store/task-names.ts'
import { containerDirectory } from '../all-containers.ts'
import type { NodeContainer } from '../interfaces.ts'

const TOPIC = 'memory eviction'
const ADVICE = 'fix its leak, or give it a memory limit or a larger reservation'
/** The problem lasts long enough to cause an alert. */
const PROBLEM_MS = 900_000

interface Components extends ClockAndLog {
  readonly runtimes: Pick<TaskLifecycle, 'stop'>
  readonly limitations: LimitationReporter
}

export class Evictions implements Disposable {
  readonly #components: Components
  readonly #dataDirectory: string
  #expiry: Timer | undefined

  constructor(components: Components, dataDirectory: string) {
    this.#components = components
    this.#dataDirectory = dataDirectory
  }

  /** Never rejects. There is no grace period, because the node has no memory left for one. */
  async evict(container: NodeContainer): Promise<void> {
    const { clock, log, runtimes, limitations } = this.#components
    const { name, task, local } = container
    const subject = local === undefined ? `task ${slotName(task)}` : `container ${name}`
    const message = `memory ran out, so the node stopped ${subject}, which had grown most`
    log.warn({ container: name }, 'stopping a container because memory has run out')
    limitations.set(TOPIC, failureOf([message], { advice: ADVICE }))
    this.#expiry?.cancel()
    this.#expiry = clock.after(PROBLEM_MS, () => limitations.set(TOPIC, undefined))

    const directory = containerDirectory(this.#dataDirectory, container)
    const logError = (err: unknown): void => log.error({ err, container: name }, 'eviction failed')
    await markEvicted(directory).catch(logError)
    await runtimes.stop(directory, { signalName: 'SIGKILL', graceMs: 0 }).catch(logError)
  }

  [Symbol.dispose](): void {
    this.#expiry?.cancel()
  }
}
