/**
 * Corrects the times of a board that boots without a clock. Within one boot, an entry's uptime is
 * reliable, so the latest knowledge of when the machine booted dates all entries of that boot.
 */
import { EARLIEST_TIME_MS, isClockBehind, type Clock } from '../../base/clock.ts'
import { durationText } from '../../formats/quantity.ts'
import type { Recorder, SentEntry, StoredEntry } from './entry.ts'

/** Smaller differences between clocks are left alone. */
export const TOLERANCE_MS = 10_000

/** The floor omits the time without power. A boot that is further ahead of it had a wrong clock. */
const FLOOR_LAG_MS_MAX = 30 * 86_400_000

/** The clock is checked at doubling intervals, for about an hour after the daemon starts. */
const CHECK_DELAYS_MS = [1, 2, 4, 8, 16, 32, 64].map((minutes) => minutes * 60_000)

/** The boot of an entry that was written out of order, and whose time is final. */
export const NO_BOOT = ''

export interface Now {
  readonly boot: string
  readonly uptimeMs: number
  readonly wallMs: number
  /** The time floor, if the node's clock is behind it. */
  readonly floorMs?: number | undefined
}

export function nowOn(clock: Clock, boot: string, uptimeMs: number): Now {
  const floorMs = isClockBehind(clock) ? clock.floorMs?.() : undefined
  return { boot, uptimeMs, wallMs: clock.wallMs(), floorMs }
}

/** Returns the entries in order of time. `entries` must be in the order of their recording. */
export function withCorrectedTimes(entries: readonly StoredEntry[], now: Now): SentEntry[] {
  const boots = Map.groupBy(entries, ({ boot }) => boot)
  const { floorMs = 0 } = now
  const isNowBehind = now.wallMs < Math.max(EARLIEST_TIME_MS, floorMs - TOLERANCE_MS)
  const latestMs = isNowBehind ? (now.floorMs ?? Infinity) + FLOOR_LAG_MS_MAX : now.wallMs
  let previousEndMs = 0
  const corrected = [...boots].flatMap(([boot, own]): SentEntry[] => {
    if (boot === NO_BOOT) return own
    const byUptime = own.toSorted((a, b) => a.uptimeMs - b.uptimeMs)
    const { atMs: lastMs = 0, uptimeMs: lastUptimeMs = 0 } = byUptime.at(-1) ?? {}
    const isCurrent = boot === now.boot
    const knownMs = isCurrent ? Math.max(now.wallMs, floorMs) - now.uptimeMs : lastMs - lastUptimeMs
    // A boot cannot have begun before the last entry of the previous one.
    const earliestMs = previousEndMs - (byUptime[0]?.uptimeMs ?? 0)
    const isBehind = isCurrent ? isNowBehind : knownMs < earliestMs - TOLERANCE_MS
    const isUncertain = isBehind || knownMs < EARLIEST_TIME_MS
    const bootedMs = isUncertain ? Math.max(knownMs, earliestMs) : knownMs
    const dated = byUptime.map(({ boot: _boot, uptimeMs, ...entry }) => {
      const atMs = Math.max(0, Math.round(bootedMs + uptimeMs))
      const isRight = !isUncertain && Math.abs(atMs - entry.atMs) <= TOLERANCE_MS
      return isRight ? entry : { ...entry, atMs, ...(isUncertain && { isUncertain }) }
    })
    // A clock that was far ahead must not push the later boots into the future.
    const endMs = bootedMs + lastUptimeMs
    if (endMs <= latestMs) previousEndMs = endMs
    return dated
  })
  return corrected.toSorted((a, b) => a.atMs - b.atMs)
}

/** Records it if the clock is set soon after the start, so that a power cut cannot erase that. */
export function watchClock(clock: Clock, uptimeMs: () => number, recorder: Recorder): Disposable {
  let bootedMs = clock.wallMs() - uptimeMs()
  const check = (): void => {
    const stepMs = clock.wallMs() - uptimeMs() - bootedMs
    if (Math.abs(stepMs) <= TOLERANCE_MS) return
    bootedMs += stepMs
    const amount = durationText(Math.abs(stepMs)).toLowerCase()
    const message = `the clock has been set ${stepMs > 0 ? 'forward' : 'back'} by ${amount}`
    recorder.record({ kind: 'clock-set', severity: 'info', message })
  }
  const timers = CHECK_DELAYS_MS.map((delayMs) => clock.after(delayMs, check))
  return {
    [Symbol.dispose]() {
      for (const timer of timers) timer.cancel()
    },
  }
}
