/**
 * A clock that counts from boot and includes the time spent suspended. Its readings mean the same
 * to the keeper and to the next daemon, until the machine reboots.
 */
import { uptime } from 'node:os'
import type { Clock, Timer } from '../base/clock.ts'
import type { NativeLoad } from './addon.ts'

/** Node's timers stand still during a suspend, so a long delay is checked at this interval. */
const STEP_MS = 10_000

/** Returns `clock` with CLOCK_BOOTTIME as its monotonic time. Its timers never fire early. */
export function bootClock(clock: Clock, load: NativeLoad): Clock {
  const monotonicMs = (): number =>
    load.type === 'loaded' ? load.native.bootTimeMs() : uptime() * 1_000
  const after = (delayMs: number, callback: () => void): Timer => {
    const dueMs = monotonicMs() + delayMs
    const step = (): void => {
      const leftMs = dueMs - monotonicMs()
      if (leftMs > 0) timer = clock.after(Math.min(leftMs, STEP_MS), step)
      else callback()
    }
    let timer = clock.after(Math.max(0, Math.min(delayMs, STEP_MS)), step)
    return { cancel: () => timer.cancel() }
  }
  return { monotonicMs, after, wallMs: () => clock.wallMs() }
}
