/** The live logs of a service or a task. */
import type { JSX } from 'preact'
import { useMemo, useRef, useState } from 'preact/hooks'
import { useStream } from '../api/use-stream.ts'
import { EquivalentCommand } from '../components/dialog.tsx'
import { Card } from '../components/layout.tsx'
import { Notice } from '../components/notices.tsx'
import { useDashboard, useIsConnected } from '../dashboard-context.ts'
import { useObservable } from '../observable.ts'
import { useQuery } from '../router.tsx'
import { visibleText, type LogLine } from './log-buffer.ts'
import { LogFeed, type LogSnapshot, type LogSource } from './log-feed.ts'
import { LogLines } from './log-lines.tsx'
import './logs.css'

interface LogsProps {
  readonly sources: readonly LogSource[]
  /** The number of tasks that the sources cover. */
  readonly tasks: number
  /** Whether each line names its task and node. */
  readonly showsOrigin: boolean
  readonly command: string
}

export function Logs({ sources, tasks, showsOrigin, command }: LogsProps): JSX.Element {
  const { api, swarm } = useDashboard()
  const feed = useMemo(() => new LogFeed(api, swarm.state), [])
  const latest = useObservable(feed.snapshot)
  const [paused, setPaused] = useState<LogSnapshot>()
  const [complete, setComplete] = useState<readonly string[]>([])
  const [filter, setFilter] = useQuery('filter')
  const { lines, received } = paused ?? latest
  const matches = useMemo(() => filterLines(lines, filter), [lines, filter])
  const open = sources.filter(({ path }) => !complete.includes(path))
  const isConnected = useIsConnected()
  const state = open.length === 0 ? 'The log has ended' : isConnected ? 'Live' : 'Disconnected'
  const emptyText =
    open.length === 0 ? 'The log is empty or has been deleted.' : 'No output so far.'
  const pause = (isPaused: boolean): void => setPaused(isPaused ? (paused ?? latest) : undefined)
  const controls = (
    <>
      <input
        type="search"
        aria-label="Filter lines"
        placeholder="Filter"
        value={filter}
        onInput={(event) => setFilter(event.currentTarget.value)}
      />
      <button type="button" onClick={() => pause(paused === undefined)}>
        {paused === undefined ? 'Pause' : 'Follow'}
      </button>
    </>
  )
  return (
    <Card title="Logs" aside={controls}>
      {open.map((source) => (
        <Follower
          key={source.path}
          {...{ feed, source, tasks }}
          onComplete={() => setComplete((paths) => [...paths, source.path])}
        />
      ))}
      <LogLines lines={matches} showsOrigin={showsOrigin} isPaused={!!paused} onPause={pause}>
        {lines.length > 0 ? 'No line matches the filter.' : emptyText}
      </LogLines>
      <p class="log-status muted">
        <span role="status">{paused === undefined ? state : 'Paused'}</span>
        {latest.received > received && ` · ${latest.received - received} new`}
        {` · ${matches.length} of ${received} lines`}
        {received > lines.length && ' · older lines have been dropped'}
      </p>
      <EquivalentCommand text={command} />
    </Card>
  )
}

function filterLines(lines: readonly LogLine[], filter: string): readonly LogLine[] {
  if (filter.trim() === '') return lines
  const words = filter.toLowerCase().split(/\s+/)
  return lines.filter(({ origin, stream, text }) => {
    const shown =
      `${origin} ${stream === 'stderr' ? stream : ''} ${visibleText(text)}`.toLowerCase()
    return stream === 'notice' || words.every((word) => shown.includes(word))
  })
}

interface FollowerProps {
  readonly feed: LogFeed
  readonly source: LogSource
  readonly tasks: number
  readonly onComplete: () => void
}

/** Follows one source while it is mounted, and says so if that fails. */
function Follower({ feed, source, tasks, onComplete }: FollowerProps): JSX.Element | null {
  const [failure, setFailure] = useState<string>()
  const currentTasks = useRef(tasks)
  currentTasks.current = tasks
  useStream(source.path, (retry) => {
    setFailure(undefined)
    return feed.follow(source, {
      tasks: currentTasks.current,
      onEnd(reason) {
        setFailure(reason)
        if (reason === undefined) onComplete()
        else retry()
      },
    })
  })
  if (failure === undefined) return null
  return (
    <Notice tone="warning">
      <p>The log is incomplete, and will be requested again.</p>
      <p class="sentence">{failure}</p>
    </Notice>
  )
}
