/** The navigation, and which node and role the dashboard is using. On a phone it is a menu. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { Badge, Tag } from '../components/badge.tsx'
import { Icon, type IconName } from '../components/icon.tsx'
import { useDashboard } from '../dashboard-context.ts'
import { useSelection } from '../observable.ts'
import { Link, usePath } from '../router.tsx'
import type { StateLabel } from '../swarm/states.ts'
import { Logo } from './logo.tsx'

type Entry = readonly [path: string, text: string, icon: IconName]

const GROUPS: readonly (readonly Entry[])[] = [
  [
    ['/', 'Overview', 'overview'],
    ['/timeline', 'Timeline', 'timeline'],
    ['/services', 'Services', 'service'],
    ['/stacks', 'Stacks', 'stack'],
    ['/nodes', 'Nodes', 'node'],
    ['/mesh', 'Mesh', 'mesh'],
  ],
  [
    ['/networks', 'Networks', 'network'],
    ['/volumes', 'Volumes', 'volume'],
    ['/images', 'Images', 'image'],
    ['/secrets', 'Secrets', 'secret'],
    ['/configs', 'Configs', 'config'],
  ],
  [
    ['/alerts', 'Alerts', 'alert'],
    ['/audit', 'Audit log', 'audit'],
  ],
]

export function Sidebar({ onSignOut }: { readonly onSignOut: () => void }): JSX.Element {
  const path = usePath()
  const [isOpen, setIsOpen] = useState(false)
  useEffect(() => setIsOpen(false), [path])
  const section = `/${path.split('/')[1]}`.replace('/tasks', '/services')
  return (
    <header class="sidebar">
      <div class="sidebar-top">
        <Link href="/">
          <Logo />
        </Link>
        <ConnectionBadge />
        <button
          type="button"
          class="menu"
          aria-expanded={isOpen}
          onClick={() => setIsOpen(!isOpen)}
        >
          <Icon name={isOpen ? 'close' : 'menu'} />
          Menu
        </button>
      </div>
      <SwarmName />
      <div class={isOpen ? 'sidebar-body open' : 'sidebar-body'}>
        <nav aria-label="Main">
          {GROUPS.map((entries) => (
            <ul>
              {entries.map(([href, text, icon]) => (
                <li>
                  <Link href={href} aria-current={href === section ? 'page' : undefined}>
                    <Icon name={icon} />
                    {text}
                  </Link>
                </li>
              ))}
            </ul>
          ))}
        </nav>
        <Identity onSignOut={onSignOut} />
      </div>
    </header>
  )
}

function SwarmName(): JSX.Element | null {
  const { Context, Contexts } = useDashboard().session
  if (Context === undefined) return null
  return (
    <div class="swarm-name">
      <strong>{Context}</strong>
      {Contexts && <a href="/">All swarms</a>}
    </div>
  )
}

function ConnectionBadge(): JSX.Element {
  const { swarm } = useDashboard()
  const type = useSelection(swarm.connection, (connection) => connection.type)
  const hasLeader = useSelection(swarm.currency, (currency) => currency?.hasLeader)
  const isMember = useSelection(swarm.state, ({ source }) => source.State === 'active')
  const membership: StateLabel =
    hasLeader === false ? { tone: 'warning', text: 'stale' } : { tone: 'good', text: 'live' }
  const labels: Readonly<Record<typeof type, StateLabel>> = {
    connecting: { tone: 'busy', text: 'connecting' },
    connected: isMember ? membership : { tone: 'idle', text: 'inactive' },
    lost: { tone: 'bad', text: 'offline' },
  }
  return <Badge {...labels[type]} />
}

function Identity({ onSignOut }: { readonly onSignOut: () => void }): JSX.Element {
  const { swarm, session } = useDashboard()
  const { Name, Version, State, IsManager } = useSelection(swarm.state, ({ source }) => source)
  const role = IsManager ? 'Manager' : 'Worker'
  return (
    <div class="identity">
      {Name !== '' && (
        <p>
          <strong>{Name}</strong>
          <span class="muted">
            {State === 'active' && `${role} · `}
            <a href="/assets/licenses.txt" title="Third-party licences">
              Skein {Version}
            </a>
          </span>
        </p>
      )}
      <div class="row">
        <Tag>{session.Role === 'full' ? 'full access' : 'read-only'}</Tag>
        <button type="button" class="plain" onClick={onSignOut}>
          Sign out
        </button>
      </div>
    </div>
  )
}
