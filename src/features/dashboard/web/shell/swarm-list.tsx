/** The first page of `skein ui` with several contexts, as in `skein status --all-contexts`. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { truncate } from '../../../../base/wording.ts'
import { moreProblemsText, stacksText } from '../../../../client/swarm-summary.ts'
import type { SwarmSummary } from '../../../../client/swarm-summary.ts'
import { contextPrefix } from '../../context-path.ts'
import { messageOf, type Api } from '../api/api.ts'
import { LineSplitter } from '../api/line-splitter.ts'
import { LocalTime } from '../components/ago.tsx'
import { Badge } from '../components/badge.tsx'
import { EquivalentCommand } from '../components/dialog.tsx'
import { Notice } from '../components/notices.tsx'
import { Table, type Column } from '../components/table.tsx'
import { useIsVisible } from '../page-visibility.ts'
import type { Tone } from '../swarm/states.ts'
import { Logo } from './logo.tsx'

const REFRESH_MS = 30_000
const TEXT_LENGTH_MAX = 240

const TONES: Readonly<Record<SwarmSummary['Health'], Tone>> = {
  healthy: 'good',
  degraded: 'warning',
  unhealthy: 'bad',
  locked: 'bad',
  'no swarm': 'warning',
  unreachable: 'bad',
}

interface Row {
  readonly name: string
  /** Undefined until the swarm has answered for the first time. */
  readonly summary: SwarmSummary | undefined
}

const COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Context',
    value: ({ name }) => name,
    render: ({ name }) => <a href={`${contextPrefix(name)}/`}>{name}</a>,
  },
  {
    title: 'Health',
    value: ({ summary }) => summary?.Health ?? '',
    render: ({ summary }) => (
      <Badge tone={summary ? TONES[summary.Health] : 'busy'} text={summary?.Health ?? 'checking'} />
    ),
  },
  textColumn('Release', ({ Releases }) => Releases.join(', ') || 'unknown'),
  textColumn('Stacks', stacksText),
  textColumn('Problem', (summary) => summary.Problem + moreProblemsText(summary)),
]

function textColumn(title: string, text: (summary: SwarmSummary) => string): Column<Row> {
  return {
    title,
    value: ({ summary }) => (summary ? truncate(text(summary), TEXT_LENGTH_MAX) : ''),
  }
}

interface SwarmListProps {
  readonly api: Api
  readonly contexts: readonly string[]
  readonly onSignOut: () => void
}

export function SwarmList({ api, contexts, onSignOut }: SwarmListProps): JSX.Element {
  const { summaries, time, error } = useSummaries(api)
  useEffect(() => {
    document.title = 'All swarms · Skein'
  }, [])
  return (
    <main class="page swarms">
      <div class="page-header">
        <Logo />
        <button type="button" class="plain" onClick={onSignOut}>
          Sign out
        </button>
      </div>
      <div class="page-title">
        <h1>All swarms</h1>
        <p class="muted">
          {time === undefined ? 'Checking…' : ['Last checked on ', <LocalTime time={time} />]}
        </p>
      </div>
      {error !== undefined && <Notice tone="bad">This list is out of date. {error}</Notice>}
      <Table
        isMain
        label="Swarms"
        columns={COLUMNS}
        rows={contexts.map((name) => ({ name, summary: summaries.get(name) }))}
        keyOf={({ name }) => name}
        empty={null}
      />
      <EquivalentCommand text="skein status --all-contexts" />
    </main>
  )
}

interface Summaries {
  readonly summaries: ReadonlyMap<string, SwarmSummary>
  /** When the list was last complete. */
  readonly time?: string
  readonly error?: string | undefined
}

/** Asks all swarms regularly, but only while the tab is visible. */
function useSummaries(api: Api): Summaries {
  const isVisible = useIsVisible()
  const [state, setState] = useState<Summaries>({ summaries: new Map() })
  useEffect(() => {
    if (!isVisible) return undefined
    const controller = new AbortController()
    const { signal } = controller
    let timer: ReturnType<typeof setTimeout> | undefined
    const load = async (): Promise<void> => {
      const splitter = new LineSplitter()
      const write = (chunk: Uint8Array): void => {
        const arrived = splitter.push(chunk).map((line) => JSON.parse(line) as SwarmSummary)
        const entries = arrived.map((summary) => [summary.Context, summary] as const)
        setState((last) => ({ ...last, summaries: new Map([...last.summaries, ...entries]) }))
      }
      try {
        const { body } = await api.request('GET', '/swarms', { signal })
        await body?.pipeTo(new WritableStream({ write }), { signal })
        setState((last) => ({ ...last, time: new Date().toISOString(), error: undefined }))
      } catch (error) {
        if (!signal.aborted) setState((last) => ({ ...last, error: messageOf(error) }))
      }
      if (!signal.aborted) timer = setTimeout(() => void load(), REFRESH_MS)
    }
    void load()
    return () => {
      controller.abort()
      clearTimeout(timer)
    }
  }, [isVisible])
  return state
}
