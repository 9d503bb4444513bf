/** Lists the links that the graph shows, the unusual ones first. */
import type { JSX } from 'preact'
import type { MeshLink } from '../../../../../api/nodes/survey-json.ts'
import { byName, pluralise } from '../../../../../base/wording.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge, Tag } from '../../components/badge.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { durationText } from '../../time-text.ts'
import { NodeLink } from '../nodes/node-link.tsx'
import { concern, delayText, isLossy, linkKey, lossPercent, percentText } from './link-text.ts'

interface LinkTableProps {
  readonly links: readonly MeshLink[]
  /** When the report arrived. */
  readonly timeMs: number
}

interface Row extends MeshLink {
  readonly name: string
}

export function LinkTable({ links, timeMs }: LinkTableProps): JSX.Element {
  const { nodes } = useSwarm()
  const nameOf = (id = ''): string => nodes.get(id)?.Name ?? id
  const rows = links
    .map((link): Row => {
      const [a, b] = link.Nodes
      const Nodes = byName(nameOf(a), nameOf(b)) > 0 ? ([b, a] as const) : link.Nodes
      return { ...link, Nodes, name: Nodes.map(nameOf).join(' ') }
    })
    .toSorted((a, b) => concern(b) - concern(a) || byName(a.name, b.name))
  const routeText = ({ Way, Via }: MeshLink): string =>
    Way === 'relayed' ? `relayed by ${nameOf(Via)}` : Way === 'none' ? 'missing' : Way
  const columns: readonly Column<Row>[] = [
    {
      title: 'Link',
      value: ({ name }) => name,
      render: ({ Nodes: [a, b] }) => (
        <>
          <NodeLink id={a} /> <span class="muted">–</span> <NodeLink id={b} />
        </>
      ),
    },
    {
      title: 'Route',
      value: (link) => `${routeText(link)}${link.IsMetered ? ' metered' : ''}`,
      render: (link) => (
        <div class="row">
          <Badge tone={TONES[link.Way]} text={routeText(link)} />
          {link.IsMetered && <Tag>metered</Tag>}
        </div>
      ),
    },
    {
      title: 'Round trip',
      value: ({ DelayMs = -1 }) => DelayMs,
      render: ({ DelayMs }) => DelayMs !== undefined && delayText(DelayMs),
    },
    {
      title: 'Loss',
      value: (link) => lossPercent(link) ?? -1,
      render: (link) => <Loss link={link} />,
    },
    { title: 'Measured', render: ({ AgeMs }) => <Ago time={timeMs - AgeMs} /> },
  ]
  return <Table label="Links" columns={columns} rows={rows} keyOf={linkKey} empty={null} isMain />
}

const TONES = { direct: 'good', relayed: 'busy', none: 'bad' } as const

function Loss({ link }: { readonly link: MeshLink }): JSX.Element | null {
  const percent = lossPercent(link)
  if (link.Way === 'none') return null
  if (percent === undefined || link.Loss === undefined)
    return <span class="muted">not measured</span>
  const text = percentText(percent)
  const { SentPackets, PeriodMs } = link.Loss
  return (
    <>
      {isLossy(link) ? <Badge tone="warning" text={text} /> : text}{' '}
      <span class="muted">
        of {pluralise(SentPackets, 'packet')} in {durationText(PeriodMs)}
      </span>
    </>
  )
}
