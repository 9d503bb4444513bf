/** The leader's loop for one channel. It schedules checks, and finishes interrupted updates. */
import { flooredTimeMs } from '../../../base/clock.ts'
import { errorText, invalidArgument } from '../../../base/errors.ts'
import { parseCron, type NextTime } from '../../../formats/cron.ts'
import type { LoopBody, NextPass } from '../../../store/loops/loop.ts'
import type { Channel } from '../../../store/tables/channels.ts'
import type { Change } from '../../../store/view.ts'
import type { Activity } from '../methods.ts'
import { Checker } from './checker.ts'
import { Session, type SessionComponents } from './session.ts'
import { finishUpdate } from './update.ts'

/** An update may begin this long after a scheduled time. */
const WINDOW_MS = 15 * 60_000

/** The wall clock may be set at any time. */
const SLEEP_MS_MAX = 60_000

export class Follower implements LoopBody {
  readonly #session: Session
  readonly #checker: Checker
  /** The wall-clock time at which the last check ended. */
  #checkedMs = -Infinity
  /** Ends a download whose settings have changed. */
  #download = new AbortController()

  constructor(components: SessionComponents, name: string) {
    this.#session = new Session(components, name)
    this.#checker = new Checker(this.#session)
  }

  get activity(): Activity {
    const { check, progress, warnings } = this.#session
    return { check, progress, warnings: [...warnings] }
  }

  onChange({ table, id, before, after }: Change): void {
    if (table !== 'channels' || id !== this.#session.id) return
    if (settingsKey(before) !== settingsKey(after)) this.#download.abort()
  }

  async pass(): Promise<NextPass> {
    const session = this.#session
    try {
      await finishUpdate(session)
      if (this.#isDue()) await this.#check()
    } catch (error) {
      if (!session.components.signal.aborted)
        session.conclude(session.publicText(errorText(error)), { isOk: false })
      throw error
    } finally {
      session.progress = undefined
    }
    const nowMs = flooredTimeMs(session.components.clock)
    if (session.channel.spec.Paused) return Infinity
    return Math.min(SLEEP_MS_MAX, this.#schedule()(nowMs) - nowMs)
  }

  #isDue(): boolean {
    const { spec, request, status } = this.#session.channel
    if (status.update !== undefined || request.serial > status.answered) return true
    const nowMs = flooredTimeMs(this.#session.components.clock)
    this.#checkedMs = Math.min(this.#checkedMs, nowMs)
    return !spec.Paused && this.#schedule()(Math.max(this.#checkedMs, nowMs - WINDOW_MS)) <= nowMs
  }

  async #check(): Promise<void> {
    const session = this.#session
    const { request, status } = session.channel
    const isRequested = request.serial > status.answered
    this.#download = new AbortController()
    const signal = AbortSignal.any([session.components.signal, this.#download.signal])
    const mayApply = (): boolean => {
      const nowMs = flooredTimeMs(session.components.clock)
      return isRequested ? !request.isDownloadOnly : this.#schedule()(nowMs - WINDOW_MS) <= nowMs
    }
    try {
      await this.#checker.run({ signal, isRequested, mayApply })
    } catch (error) {
      // The change that ended the download has also requested another pass.
      if (this.#download.signal.aborted) return
      throw error
    }
    this.#checkedMs = flooredTimeMs(session.components.clock)
    await session.setStatus(({ status: { answered } }) => {
      return { answered: Math.max(answered, request.serial) }
    })
  }

  #schedule(): NextTime {
    const { Schedule: expression, Timezone: timezone } = this.#session.channel.spec
    const next = parseCron({ expression, timezone })
    if (typeof next === 'string') throw invalidArgument(`the schedule is invalid: ${next}`)
    return next
  }
}

function settingsKey(channel: Channel | undefined): string {
  return JSON.stringify([channel?.spec, channel?.keyId, channel?.revision])
}
