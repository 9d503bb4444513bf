/** Creates the daemon's logger. */
import { fstatSync, writeSync } from 'node:fs'
import { pino, type DestinationStream } from 'pino'
import type { Logger } from '../../base/log.ts'
import type { DaemonOptions } from '../daemon-options.ts'
import { errorText, isDiskError, isSwarmError } from '../../base/errors.ts'

const STDOUT = 1
const STDERR = 2

const LEVELS: Readonly<Record<number, string>> = {
  20: 'debug',
  30: 'info ',
  40: 'WARN ',
  50: 'ERROR',
}

export function openLog({
  logLevel,
  logFormat,
}: Pick<DaemonOptions, 'logLevel' | 'logFormat'>): Logger {
  const settings = {
    level: logLevel,
    base: null,
    timestamp: pino.stdTimeFunctions.isoTime,
    formatters: { log: describeError },
  }
  return logFormat === 'json'
    ? pino(settings, maybeFileStream(STDOUT))
    : pino(settings, textLogStream())
}

/** The errors that a mistake in the program causes. */
const BUG_NAMES = new Set(['AssertionError', 'RangeError', 'ReferenceError', 'TypeError'])

/**
 * Callers log whatever they caught as `err`. It is written as its message and causes, followed by
 * the code of an operational error, and by the stack if the error looks like a bug.
 */
export function describeError(fields: Record<string, unknown>): Record<string, unknown> {
  const { err } = fields
  if (!(err instanceof Error)) return fields
  const errorCode = isSwarmError(err) ? err.code : undefined
  const isUnclassified = err.constructor === Error && !('code' in err || 'errno' in err)
  const stack = findBug(err)?.stack ?? (isUnclassified ? err.stack : undefined)
  return { ...fields, err: errorText(err), errorCode, stack }
}

function findBug(error: unknown): Error | undefined {
  if (!(error instanceof Error)) return undefined
  return BUG_NAMES.has(error.name) ? error : findBug(error.cause)
}

/** Converts pino's JSON lines to `time level message key=value …` on standard error. */
function textLogStream(): DestinationStream {
  const stream: DestinationStream = maybeFileStream(STDERR) ?? process.stderr
  return { write: (json) => stream.write(formatLine(json)) }
}

/** If the output is redirected to a file, returns a stream that drops what the disk refuses. */
function maybeFileStream(descriptor: number): DestinationStream | undefined {
  if (!fstatSync(descriptor).isFile()) return undefined
  return {
    write(line) {
      try {
        writeSync(descriptor, line)
      } catch (error) {
        if (!isDiskError(error)) throw error
      }
    },
  }
}

function formatLine(json: string): string {
  const { level, time, msg, ...fields } = JSON.parse(json) as Record<string, unknown>
  const details = Object.entries(fields).map(([key, value]) => ` ${key}=${formatValue(value)}`)
  const name = LEVELS[Number(level)] ?? String(level)
  return `${String(time)} ${name} ${String(msg)}${details.join('')}\n`
}

function formatValue(value: unknown): string {
  const text = typeof value === 'string' ? value : JSON.stringify(value)
  return typeof value === 'string' && /[\s"=]/.test(text) ? JSON.stringify(text) : text
}
