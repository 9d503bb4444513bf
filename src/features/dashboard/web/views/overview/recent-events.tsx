/** The overview's lists of failovers and of recent events. */
import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { messageOf, routePath } from '../../api/api.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Icon } from '../../components/icon.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { useDashboard, useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { recentActivity, type Activity } from './activity.ts'
import { FAILOVER_KINDS, failoverSigns, recentFailovers } from './failovers.ts'

const SHOWN_AT_FIRST = 8
const SHOWN_MAX = 100
const FAILOVERS_MAX = 4
const FAILOVER_SECONDS = 24 * 3600

export function RecentEvents(): JSX.Element {
  const [isExpanded, setIsExpanded] = useState(false)
  const entries = recentActivity(useSwarm(), SHOWN_MAX)
  const toggle = entries.length > SHOWN_AT_FIRST && (
    <button
      type="button"
      class="plain"
      aria-expanded={isExpanded}
      onClick={() => setIsExpanded(!isExpanded)}
    >
      {isExpanded ? 'Show fewer' : 'Show more'}
    </button>
  )
  return (
    <Card title="Recent events" aside={toggle}>
      {entries.length === 0 ? (
        <Empty title="Nothing has happened since the daemon started" />
      ) : (
        <ActivityList entries={entries.slice(0, isExpanded ? SHOWN_MAX : SHOWN_AT_FIRST)} />
      )}
    </Card>
  )
}

/** Renders nothing unless there has been a failover. */
export function Failovers(): JSX.Element | null {
  const swarm = useSwarm()
  const clock = useDashboard().swarm
  const version = failoverSigns(swarm)
  const since = useMemo(() => `${Math.floor(clock.nowMs() / 1000) - FAILOVER_SECONDS}`, [])
  const path = routePath('GET /skein/timeline', { query: { since, kind: FAILOVER_KINDS } })
  const { data, error } = useResource(version === '' ? undefined : path, { version })
  const entries = recentFailovers(swarm, data?.Entries ?? [])
  if (entries.length === 0 && error === undefined) return null
  return (
    <Card title="Failovers" aside={<Link href="/timeline">Open the timeline</Link>}>
      <ActivityList entries={entries.slice(0, FAILOVERS_MAX)} />
      {error !== undefined && <p class="muted">The timeline cannot be read: {messageOf(error)}</p>}
    </Card>
  )
}

function ActivityList({ entries }: { readonly entries: readonly Activity[] }): JSX.Element {
  return (
    <ol class="activity">
      {entries.map(({ key, time, tone, icon, subject, path, text }) => (
        <li key={key} class={tone}>
          <Icon name={icon} />
          <p>
            <strong>{path ? <Link href={pathOf(...path)}>{subject}</Link> : subject}</strong>
            {text}
          </p>
          <span class="muted">
            <Ago time={time} />
          </span>
        </li>
      ))}
    </ol>
  )
}
