/** Creates the daemon's logger. */
import { pino } from 'pino'
import type { Logger } from '../../base/log.ts'
import type { DaemonOptions } from '../options.ts'
import { textLogStream } from './log-text.ts'

export function openLog({
  logLevel,
  logFormat,
}: Pick<DaemonOptions, 'logLevel' | 'logFormat'>): Logger {
  const settings = { level: logLevel, base: null, timestamp: pino.stdTimeFunctions.isoTime }
  return logFormat === 'json' ? pino(settings) : pino(settings, textLogStream())
}
