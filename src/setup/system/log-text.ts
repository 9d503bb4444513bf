/** Formats the daemon's log as one short, human-readable line per event instead of pino's JSON. */
import { Writable } from 'node:stream'

const LEVELS: Readonly<Record<number, string>> = {
  20: 'debug',
  30: 'info ',
  40: 'WARN ',
  50: 'ERROR',
}

/** Converts pino's JSON lines to `time level message key=value …` on standard error. */
export function textLogStream(): Writable {
  return new Writable({
    write(chunk: Buffer, _encoding, done) {
      process.stderr.write(formatLine(chunk.toString()), () => done())
    },
  })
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
