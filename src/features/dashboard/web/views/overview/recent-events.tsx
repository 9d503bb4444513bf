/** The overview's list of recent events. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { Ago } from '../../components/ago.tsx'
import { Icon } from '../../components/icon.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { recentActivity } from './activity.ts'

const SHOWN_AT_FIRST = 8
const SHOWN_MAX = 100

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
        <ol class="activity">
          {entries
            .slice(0, isExpanded ? SHOWN_MAX : SHOWN_AT_FIRST)
            .map(({ key, time, tone, icon, subject, path, text }) => (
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
      )}
    </Card>
  )
}
