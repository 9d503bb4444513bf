/** Converts the signal names of Docker's API (`SIGTERM`, `TERM`, `15`, `SIGRTMIN+3`) to numbers. */
import { constants } from 'node:os'
import { SwarmError } from '../base/errors.ts'

/** The stop signal of a task if neither its spec nor its image sets one. */
export const STOP_SIGNAL_DEFAULT = 'SIGTERM'

/** The highest signal number on Linux. */
const SIGNAL_MAX = 64
/** The first real-time signal available to programs. The C library reserves 32 and 33. */
const SIGNAL_RTMIN = 34

const SIGNAL_NUMBERS: ReadonlyMap<string, number> = new Map(Object.entries(constants.signals))

/** Whether `name` is a Linux signal. */
export function isSignal(name: string): boolean {
  return parseSignal(name) !== undefined
}

/** @throws INVALID_ARGUMENT unless `name` is a Linux signal */
export function assertSignal(name: string): void {
  signalNumber(name)
}

/** Returns a signal's number. @throws INVALID_ARGUMENT for an unknown name */
export function signalNumber(name: string): number {
  const number = parseSignal(name)
  if (number !== undefined) return number
  throw new SwarmError('INVALID_ARGUMENT', `signal "${name}": no such signal`)
}

/**
 * Whether a signal from a user asks the container to stop for good. Docker treats every signal that
 * way unless the container has a stop signal, so that a SIGHUP to reload the configuration silently
 * disables the restart policy.
 */
export function isStopRequest(signalName: string, stopSignal: string | undefined): boolean {
  const signal = signalNumber(signalName)
  const stopSignals = stopSignal === undefined ? ['TERM', 'INT', 'QUIT'] : [stopSignal]
  return ['KILL', ...stopSignals].some((name) => signalNumber(name) === signal)
}

function parseSignal(name: string): number | undefined {
  const upper = name.trim().toUpperCase()
  if (/^\d+$/.test(upper)) {
    const number = Number(upper)
    if (number >= 1 && number <= SIGNAL_MAX) return number
  }
  const full = upper.startsWith('SIG') ? upper : `SIG${upper}`
  const standard = SIGNAL_NUMBERS.get(full)
  if (standard !== undefined) return standard
  const realTime = /^SIGRTM(IN|AX)(?:([+-])(\d+))?$/.exec(full)
  if (realTime !== null) {
    const base = realTime[1] === 'IN' ? SIGNAL_RTMIN : SIGNAL_MAX
    const offset = Number(realTime[3] ?? '0') * (realTime[2] === '-' ? -1 : 1)
    const number = base + offset
    if (number >= SIGNAL_RTMIN && number <= SIGNAL_MAX) return number
  }
  return undefined
}
