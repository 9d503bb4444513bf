/**
 * Describes the time that a Compose service's task gets to become healthy (`agent/health/
 * start-time.ts`). `status` and waiting clients recognise a slow start by these messages.
 */
import { NS_PER_MS } from '../../base/numbers.ts'
import { formatGoDuration } from '../../formats/quantity.ts'

/** The time stops doubling here, unless the health check itself allows more. */
export const START_TIME_MAX_MS = 30 * 60_000

const WAITING = 'to pass its first health check'
const DOUBLING = 'so a restart gets twice as long'

interface StartTime {
  readonly allowedMs: number
  readonly maxMs: number
}

export function startMessage(allowedMs: number): string {
  return `has ${inWords(allowedMs)} ${WAITING}`
}

export function isStartMessage(message: string): boolean {
  return message.endsWith(WAITING)
}

export function slowStartError({ allowedMs, maxMs }: StartTime): string {
  const outlook = allowedMs < maxMs ? `${DOUBLING}, up to ${inWords(maxMs)}` : 'which is the limit'
  return `it did not start within ${inWords(allowedMs)}, ${outlook}`
}

/** Whether the task ran out of time, and its successor gets more. */
export function getsMoreTime(error = ''): boolean {
  return error.includes(DOUBLING)
}

function inWords(ms: number): string {
  return formatGoDuration(Math.ceil(ms / 1000) * 1000 * NS_PER_MS).replace(/(?<=m)0s$/, '')
}
