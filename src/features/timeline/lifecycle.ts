/**
 * Records the daemon's starts and stops. The marker of the previous run tells them apart:
 *
 *                 same boot           new boot
 *   stopped       daemon-restarted    reboot
 *   running       daemon-crashed      power-cut
 */
import type { ClockAndLog } from '../../base/components.ts'
import { errorText } from '../../base/errors.ts'
import { packageVersion } from '../../host/program-files.ts'
import type { Occurrence, StoredEntry } from './entry.ts'
import { loss, type Journal } from './journal.ts'
import type { Run, RunMarker, UncleanRestart } from './run-marker.ts'

export const RESTART_TEXTS: Readonly<Record<UncleanRestart, string>> = {
  'power-cut': 'the machine started after a power cut, a reset or a kernel crash',
  'daemon-crashed': 'the daemon started after it had crashed or been killed',
}

const HUNG_TEXT = 'systemd restarted the daemon because it had hung'

/** The state of a restart's problem and alert. It differs from that of an earlier boot. */
export function restartState(boot: string): string {
  return `restarted, boot ${boot}`
}

interface Components extends ClockAndLog {
  readonly journal: Journal
  readonly marker: Pick<RunMarker, 'read' | 'write'>
  readonly boot: string
  /** Whether systemd's watchdog has killed the previous daemon. */
  readonly hasHung?: boolean
}

export class Lifecycle {
  readonly #components: Components
  readonly #openedMs: number
  readonly #starts: Occurrence[] = []
  #run: Run
  #hasStarted = false
  #isNewBoot = false
  #failure: string | undefined

  private constructor(components: Components) {
    this.#components = components
    this.#openedMs = components.clock.monotonicMs()
    this.#run = { isRunning: true, boot: components.boot, crashCount: 0, unreported: undefined }
  }

  /** Loads the journal and the marker, and writes nothing. It never rejects for a disk error. */
  static async open(components: Components): Promise<Lifecycle> {
    const lifecycle = new Lifecycle(components)
    const { entries, warnings } = await components.journal.load()
    const previous = await components.marker.read().catch((error) => lifecycle.#onError(error))
    if (previous !== undefined && entries.length === 0 && warnings.length === 0)
      lifecycle.#starts.push(loss("the timeline's file was empty or missing"))
    lifecycle.#starts.push(lifecycle.#classify(previous, entries))
    return lifecycle
  }

  get isNewBoot(): boolean {
    return this.#isNewBoot
  }

  get unreported(): UncleanRestart | undefined {
    return this.#run.unreported
  }

  get warnings(): string[] {
    if (this.#failure === undefined) return []
    return [`it may misreport its next restart: ${this.#failure}`]
  }

  /** Call it once the start has succeeded, so that a daemon which cannot start writes nothing. */
  async onStarted(): Promise<void> {
    const { journal, clock } = this.#components
    const agoMs = clock.monotonicMs() - this.#openedMs
    for (const start of this.#starts) {
      if (start.kind === 'daemon-crashed') journal.recordRepeatable({ ...start, agoMs })
      else journal.record({ ...start, agoMs })
    }
    await journal.settled()
    this.#hasStarted = true
    await this.#save({})
  }

  onReported(): Promise<void> {
    return this.#save({ unreported: undefined })
  }

  async onStopping(): Promise<void> {
    if (!this.#hasStarted) return
    const message = 'the daemon was asked to stop'
    this.#components.journal.record({ kind: 'daemon-stopped', severity: 'info', message })
    await this.#save({ isRunning: false })
  }

  #classify(previous: Run | undefined, entries: readonly StoredEntry[]): Occurrence {
    const { boot } = this.#components
    if (previous === undefined) return clean('daemon-started', 'the daemon started its timeline')
    this.#isNewBoot = previous.boot !== boot
    const { unreported, isRunning } = previous
    const crashCount = this.#isNewBoot ? 0 : previous.crashCount + Number(isRunning)
    this.#run = { ...this.#run, crashCount, unreported }
    if (!isRunning && this.#isNewBoot)
      return clean('reboot', 'the machine started after a clean stop')
    if (!isRunning) return clean('daemon-restarted', 'the daemon started after a clean stop')
    if (this.#isNewBoot) {
      this.#run = { ...this.#run, unreported: 'power-cut' }
      // The start's own ID keeps it from being recorded twice if the daemon dies now.
      const id = `power-cut-${boot}`
      return { id, kind: 'power-cut', severity: 'critical', message: RESTART_TEXTS['power-cut'] }
    }
    const kind = 'daemon-crashed'
    this.#run = { ...this.#run, unreported: unreported ?? kind }
    // A daemon in a crash loop dies before it writes its count, so the marker keeps the total.
    const recordedCount = entries
      .filter((entry) => entry.kind === kind && entry.boot === boot)
      .reduce((sum, { count = 1 }) => sum + count, 0)
    const count = Math.max(1, crashCount - recordedCount)
    const message = this.#components.hasHung === true ? HUNG_TEXT : RESTART_TEXTS[kind]
    return { kind, severity: 'warning', message, count }
  }

  async #save(change: Partial<Run>): Promise<void> {
    this.#run = { ...this.#run, ...change }
    if (!this.#hasStarted) return
    this.#failure = undefined
    await this.#components.marker.write(this.#run).catch((error) => this.#onError(error))
  }

  #onError(error: unknown): undefined {
    this.#components.log.warn({ err: error }, "could not keep track of the daemon's restarts")
    this.#failure = errorText(error)
  }
}

function clean(kind: Occurrence['kind'], text: string): Occurrence {
  return { kind, severity: 'info', message: `${text} (Skein ${packageVersion()})` }
}
