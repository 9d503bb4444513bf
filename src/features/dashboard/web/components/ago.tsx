/** Shows points in time. Relative times follow the node's clock. */
import type { JSX } from 'preact'
import { useClock } from '../dashboard-context.ts'
import { agoText, durationText } from '../time-text.ts'

/** `time` is in RFC 3339 format or Unix milliseconds. The exact time is in the tooltip. */
export function Ago({ time }: { readonly time: string | number }): JSX.Element {
  const date = new Date(time)
  const text = useClock((nowMs) => agoText(date.getTime(), nowMs))
  if (Number.isNaN(date.getTime())) return <span>{text}</span>
  return (
    <time dateTime={date.toISOString()} title={date.toString()}>
      {text}
    </time>
  )
}

/** Shows how soon something is due, or that it is late. */
export function Due({ time }: { readonly time: string }): JSX.Element {
  const dueMs = Date.parse(time)
  const text = useClock((nowMs) =>
    dueMs > nowMs ? `in ${durationText(dueMs - nowMs)}` : `due ${agoText(dueMs, nowMs)}`,
  )
  return (
    <time dateTime={time} title={new Date(dueMs).toString()}>
      {text}
    </time>
  )
}

const LOCAL_FORMAT = new Intl.DateTimeFormat(undefined, {
  month: 'short',
  day: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
})

/** Shows a date and a time in the browser's time zone. */
export function LocalTime({ time }: { readonly time: string }): JSX.Element {
  const date = new Date(time)
  if (Number.isNaN(date.getTime())) return <span>unknown</span>
  return (
    <time dateTime={time} title={date.toString()}>
      {LOCAL_FORMAT.format(date)}
    </time>
  )
}
