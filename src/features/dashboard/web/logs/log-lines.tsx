/** The scrolling list of log lines. Scrolling up pauses it, and scrolling to the end resumes it. */
import type { ComponentChildren, JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef } from 'preact/hooks'
import { visibleText, type LogLine } from './log-buffer.ts'

/** A position this close to the end counts as the end. */
const END_PIXELS = 8

const isUpKey = ({ key, shiftKey }: KeyboardEvent): boolean =>
  ['ArrowUp', 'PageUp', 'Home'].includes(key) || (key === ' ' && shiftKey)

/** With Ctrl the wheel zooms, and with Shift it scrolls sideways. */
const isUpWheel = ({ deltaX, deltaY, ctrlKey, shiftKey }: WheelEvent): boolean =>
  -deltaY > Math.abs(deltaX) && !ctrlKey && !shiftKey

interface LogLinesProps {
  readonly lines: readonly LogLine[]
  readonly showsOrigin: boolean
  readonly isPaused: boolean
  readonly onPause: (isPaused: boolean) => void
  /** Shown if there are no lines. */
  readonly children: ComponentChildren
}

export function LogLines(props: LogLinesProps): JSX.Element {
  const { lines, showsOrigin, isPaused, onPause, children } = props
  const box = useRef<HTMLDivElement>(null)
  const lastTop = useRef(0)
  useLayoutEffect(() => {
    if (box.current === null) return
    if (!isPaused) box.current.scrollTop = box.current.scrollHeight
    lastTop.current = box.current.scrollTop
  }, [lines, isPaused])
  const onScroll = ({ scrollTop, scrollHeight, clientHeight }: HTMLElement): void => {
    const isAtEnd = scrollHeight - scrollTop - clientHeight < END_PIXELS
    if (isAtEnd && scrollTop > lastTop.current) onPause(false)
    if (!isAtEnd && scrollTop < lastTop.current) onPause(true)
    lastTop.current = scrollTop
  }
  // The browser starts to scroll a frame later, and a line that arrived first would cancel that.
  const pauseBeforeScrollingUp = (): void => {
    if (lastTop.current > 0) onPause(true)
  }
  const rows = useMemo(
    () => lines.map((line) => <Line key={line.id} line={line} showsOrigin={showsOrigin} />),
    [lines],
  )
  const originColumns = lines.reduce((widest, { origin }) => Math.max(widest, origin.length), 0)
  // A screen reader that announced every new line would be unusable.
  return (
    <div
      ref={box}
      class="log"
      role="log"
      aria-live="off"
      aria-label="Log lines"
      tabIndex={0}
      style={{ '--origin-width': `${originColumns + 0.5}ch` }}
      onScroll={(event) => onScroll(event.currentTarget)}
      onKeyDown={(event) => isUpKey(event) && pauseBeforeScrollingUp()}
      onWheel={(event) => isUpWheel(event) && pauseBeforeScrollingUp()}
    >
      {lines.length === 0 ? <p class="empty muted">{children}</p> : rows}
    </div>
  )
}

interface LineProps {
  readonly line: LogLine
  readonly showsOrigin: boolean
}

/** Returns the local time, preceded by the date unless that is today. */
function timeText(time: Date): string {
  const clock = time.toTimeString().slice(0, 8)
  const date = time.toDateString()
  return date === new Date().toDateString() ? clock : `${date.slice(4, 10)} ${clock}`
}

/** Preact skips a node that it has already rendered, so only new lines cost time. */
function Line({ line, showsOrigin }: LineProps): JSX.Element {
  return useMemo(() => {
    const { time, origin, stream, text, isTruncated } = line
    return (
      <div class={`log-line from-${stream}`}>
        <time dateTime={time} title={time}>
          {timeText(new Date(time))}
        </time>{' '}
        {showsOrigin && <span class="log-origin">{origin} </span>}
        <span class="log-text">
          {stream !== 'stdout' && <b>{stream === 'notice' ? 'skein' : stream} </b>}
          {visibleText(text)}
          {isTruncated && <b> … truncated</b>}
        </span>
      </div>
    )
  }, [line])
}
