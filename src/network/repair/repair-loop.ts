/**
 * Decides when to check and repair one part of the kernel's state after an event.
 *
 * A check follows an event almost at once. If another program undoes one repair after another, the
 * repairs are spaced further apart, so that the two programs do not keep a processor busy, and the
 * node reports the conflict until the state has been left alone for {@link QUIET_MS}.
 */
import { backoffMs } from '../../base/backoff.ts'
import type { Timer } from '../../base/clock.ts'
import { errorText, isSwarmError } from '../../base/errors.ts'
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'
import type { ClockAndLog } from '../../base/components.ts'

/** Delay between an event and the check. A program usually makes several changes in a row. */
export const SETTLE_MS = 100

/** Time from the end of one check to the start of the next. It grows only during a conflict. */
export const SPACING = { minMs: 500, maxMs: 10_000 } as const

/** This many repairs in a row are not a conflict yet. A firewall reload can cause several. */
export const REPAIRS_TOLERATED = 8

/** Repairs count as consecutive unless this much time passes between them. */
export const QUIET_MS = 60_000

/** Delay before a failed check is repeated. */
export const RETRY = { minMs: 1_000, maxMs: 60_000 } as const

export interface RepairComponents extends ClockAndLog {
  readonly limitations?: LimitationReporter | undefined
}

export interface Repairable {
  /** What is repaired, for messages: `the load balancer`. */
  readonly subject: string
  /** Compares the kernel with the desired state, and returns whether anything had to change. */
  repair(): Promise<boolean>
  /** Returns the time until the next check, while the state can change without an event. */
  pollMs?(): number | undefined
}

export class RepairLoop {
  readonly #components: RepairComponents
  readonly #target: Repairable
  #status: 'idle' | 'scheduled' | 'checking' | 'stopped' = 'idle'
  /** Whether an event arrived during the running check, which may have missed its change. */
  #isRequested = false
  #timer: Timer | undefined
  #quietTimer: Timer | undefined
  /** Requests a check that no event asks for. */
  #recheckTimer: Timer | undefined
  /** The number of consecutive failed checks. */
  #failures = 0
  /** The number of consecutive repairs. */
  #repairs = 0
  /** The monotonic time before which no check starts. */
  #earliestMs = 0

  constructor(components: RepairComponents, target: Repairable) {
    this.#components = components
    this.#target = target
  }

  /** Schedules a check, because the state may have changed. */
  request(): void {
    if (this.#status === 'checking') this.#isRequested = true
    if (this.#status !== 'idle') return
    const { clock } = this.#components
    const delayMs = Math.max(SETTLE_MS, this.#earliestMs - clock.monotonicMs())
    this.#status = 'scheduled'
    this.#timer = clock.after(delayMs, () => void this.#check())
  }

  stop(): void {
    this.#status = 'stopped'
    this.#timer?.cancel()
    this.#quietTimer?.cancel()
    this.#recheckTimer?.cancel()
    this.#reportFailure([])
    this.#endConflict()
  }

  async #check(): Promise<void> {
    this.#status = 'checking'
    this.#isRequested = false
    this.#recheckTimer?.cancel()
    this.#onChecked(await this.#tryRepair())
  }

  #onChecked(wasRepaired: boolean): void {
    if (this.#status !== 'checking') return
    if (wasRepaired) this.#countRepair()
    const spacingMs = backoffMs(Math.max(0, this.#repairs - REPAIRS_TOLERATED), SPACING)
    this.#earliestMs = this.#components.clock.monotonicMs() + spacingMs
    this.#status = 'idle'
    if (this.#isRequested) this.request()
    else this.#scheduleRecheck()
  }

  #scheduleRecheck(): void {
    const delayMs =
      this.#failures > 0 ? backoffMs(this.#failures - 1, RETRY) : this.#target.pollMs?.()
    if (delayMs === undefined) return
    this.#recheckTimer = this.#components.clock.after(delayMs, () => this.request())
  }

  /** Logs only the first of consecutive failures, because their cause may be permanent. */
  async #tryRepair(): Promise<boolean> {
    try {
      const wasRepaired = await this.#target.repair()
      this.#failures = 0
      this.#reportFailure([])
      return wasRepaired
    } catch (error) {
      if (!isSwarmError(error)) throw error
      this.#failures += 1
      if (this.#failures === 1 && this.#status !== 'stopped') {
        const fields = { subject: this.#target.subject, err: error }
        this.#components.log.warn(fields, 'cannot repair the network; retrying')
      }
      // A single failure may be a race with the other program.
      if (this.#failures === 2 && this.#status !== 'stopped')
        this.#reportFailure([errorText(error)])
      return false
    }
  }

  #reportFailure(causes: readonly string[]): void {
    const effect = `cannot check or repair ${this.#target.subject}`
    const failure = failureOf(causes, { effect, affects: ['tasks', 'published-ports'] })
    this.#components.limitations?.set(effect, failure)
  }

  #countRepair(): void {
    const { clock, log, limitations } = this.#components
    const { subject } = this.#target
    this.#repairs += 1
    this.#quietTimer?.cancel()
    this.#quietTimer = clock.after(QUIET_MS, () => this.#endConflict())
    if (this.#repairs <= REPAIRS_TOLERATED) log.info({ subject }, 'kernel state repaired')
    if (this.#repairs !== REPAIRS_TOLERATED + 1) return
    log.warn({ subject }, 'another program keeps undoing repairs; slowing down')
    limitations?.set(`conflict: ${subject}`, {
      affects: ['published-ports', 'overlay-networks'],
      message: `connections fail at times, because another program keeps changing ${subject}`,
      advice: 'find that program with "nft monitor" and "ip monitor", and reconfigure or stop it',
    })
  }

  #endConflict(): void {
    const topic = `conflict: ${this.#target.subject}`
    if (this.#repairs > REPAIRS_TOLERATED) this.#components.limitations?.set(topic, undefined)
    this.#repairs = 0
  }
}
