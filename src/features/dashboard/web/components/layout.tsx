/** The parts that every view is built from: the page, its cards, tabs and lists of facts. */
import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useId } from 'preact/hooks'
import { printableLine } from '../../../../base/printable.ts'
import { useDashboard } from '../dashboard-context.ts'
import { useSelection } from '../observable.ts'
import { Link, useQuery, withQuery } from '../router.tsx'

interface PageProps {
  readonly title: string
  /** The list or object that this page belongs to. */
  readonly parent?: { readonly text: string; readonly href: string } | undefined
  /** Shown next to the title. */
  readonly badges?: ComponentChildren
  readonly subtitle?: ComponentChildren
  readonly actions?: ComponentChildren
  readonly children?: ComponentChildren
}

export function Page(props: PageProps): JSX.Element {
  const { title, parent, badges, subtitle, actions, children } = props
  const { swarm, session } = useDashboard()
  const node = useSelection(swarm.state, ({ source }) => source.Name)
  useEffect(() => {
    // A narrow tab shows only the start of its title.
    const start = session.Context === undefined ? '' : `${session.Context}: `
    document.title = printableLine(`${start}${title} · ${node} · Skein`)
  }, [title, node])
  return (
    <div class="page">
      <div class="page-header">
        <div class="page-title">
          {parent && (
            <Link class="parent" href={parent.href}>
              {parent.text}
            </Link>
          )}
          <div class="row">
            <h1>{title}</h1>
            {badges}
          </div>
          {subtitle !== undefined && <p class="muted">{subtitle}</p>}
        </div>
        {actions !== undefined && <div class="row">{actions}</div>}
      </div>
      {children}
    </div>
  )
}

interface CardProps {
  readonly title: string
  /** Shown opposite the title: the age of the data, or controls. */
  readonly aside?: ComponentChildren
  readonly children: ComponentChildren
}

export function Card({ title, aside, children }: CardProps): JSX.Element {
  const id = useId()
  return (
    <section class="card" aria-labelledby={id}>
      <div class="card-header">
        <h2 id={id}>{title}</h2>
        {aside !== undefined && <div class="row muted">{aside}</div>}
      </div>
      {children}
    </section>
  )
}

type Fact = readonly [name: string, value: ComponentChildren]

interface FactsProps {
  readonly facts: readonly Fact[]
  /** Gives each fact a line of its own. */
  readonly isWide?: boolean
}

/** A list of names and values. Facts whose value is undefined are left out. */
export function Facts({ facts, isWide = false }: FactsProps): JSX.Element {
  return (
    <dl class={isWide ? 'facts wide' : 'facts'}>
      {facts
        .filter(([, value]) => value !== undefined)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  )
}

export interface Tab {
  /** The value of `?tab=`. */
  readonly name: string
  readonly text: string
  readonly content: ComponentChildren
}

/** Shows the tab that the URL names, or else the first. Only that tab's content is mounted. */
export function Tabs({ tabs }: { readonly tabs: readonly Tab[] }): JSX.Element {
  const [name] = useQuery('tab')
  const current = tabs.find((tab) => tab.name === name) ?? tabs[0]
  return (
    <>
      <nav class="tabs" aria-label="Tabs">
        {tabs.map((tab, index) => (
          <Link
            key={tab.name}
            href={withQuery('tab', index === 0 ? '' : tab.name)}
            aria-current={tab === current ? 'page' : undefined}
          >
            {tab.text}
          </Link>
        ))}
      </nav>
      <div class="page" key={current?.name}>
        {current?.content}
      </div>
    </>
  )
}

interface ProgressProps {
  /** The accessible name. Show the figures as text as well. */
  readonly label: string
  readonly value: number
  readonly max: number
}

export function Progress({ label, value, max }: ProgressProps): JSX.Element {
  return <progress aria-label={label} value={value} max={Math.max(max, 1)} />
}
