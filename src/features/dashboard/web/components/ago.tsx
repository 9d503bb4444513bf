/** Shows how long ago something happened, by the node's clock. */
import type { JSX } from 'preact'
import { useClock } from '../dashboard-context.ts'
import { agoText } from '../time-text.ts'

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
