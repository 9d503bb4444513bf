/** `/mesh`: the nodes and their links, as a graph and as a table. `?node=` selects a node. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import type { MeshLink, MeshReport } from '../../../../../api/nodes/survey-json.ts'
import { byName, pluralise } from '../../../../../base/wording.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Card, Page } from '../../components/layout.tsx'
import { Loaded, Notice, managerAdvice } from '../../components/notices.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { useQuery } from '../../router.tsx'
import { findByName } from '../../swarm/swarm-state.ts'
import { NodeLink } from '../nodes/node-link.tsx'
import { NoSwarm } from '../nodes/node-list.tsx'
import { Graph, involves } from './graph.tsx'
import { LinkTable } from './link-table.tsx'
import { linksSummary } from './link-text.ts'
import { Legend } from './symbols.tsx'
import { routePath } from '../../api/api.ts'
import './mesh.css'

/** The report grows with the swarm, so a large one is refreshed less often. */
const REFRESH_MS_MIN = 3_000
const REFRESH_PER_NODE_MS = 150
/** More warnings than this are collapsed. */
const WARNINGS_SHOWN_MAX = 3

export function Mesh(): JSX.Element {
  const { nodes } = useSwarm()
  const resource = useResource(nodes.size === 0 ? undefined : routePath('GET /skein/mesh'), {
    refreshMs: Math.max(REFRESH_MS_MIN, nodes.size * REFRESH_PER_NODE_MS),
  })
  const { data, timeMs = 0 } = resource
  if (nodes.size === 0) return <NoSwarm title="Mesh" />
  const summary = data && `${pluralise(nodes.size, 'node')}, ${linksSummary(data.Links)}`
  return (
    <Page title="Mesh" subtitle={summary}>
      <Loaded resource={resource}>{(report) => <Report report={report} timeMs={timeMs} />}</Loaded>
    </Page>
  )
}

function Report({
  report,
  timeMs,
}: {
  readonly report: MeshReport
  readonly timeMs: number
}): JSX.Element {
  const { nodes } = useSwarm()
  const [reference, select] = useQuery('node')
  const selected = findByName(nodes, reference)
  const links = report.Links.filter((link) => selected === undefined || involves(link, selected.ID))
  return (
    <>
      <Card title="Nodes and links" aside={<Age links={links} timeMs={timeMs} />}>
        <div class="row">
          <select
            aria-label="Highlight a node"
            value={selected?.ID ?? ''}
            onChange={(event) => select(event.currentTarget.value)}
          >
            <option value="">All nodes</option>
            {[...nodes.values()]
              .toSorted((a, b) => byName(a.Name, b.Name))
              .map(({ ID, Name }) => (
                <option key={ID} value={ID}>
                  {Name}
                </option>
              ))}
          </select>
          <Selection node={selected} links={links} />
        </div>
        <Graph
          nodes={nodes}
          links={report.Links}
          selectedId={selected?.ID ?? ''}
          onSelect={select}
        />
        <Legend />
      </Card>
      <Warnings warnings={report.Warnings} />
      <LinkTable links={links} timeMs={timeMs} />
      {links.length > 0 && (
        <p class="muted">
          Loss is the share of packets that TCP had to send again, which only direct links reveal.
          Nodes on metered links are asked at most once a minute.
        </p>
      )}
    </>
  )
}

function Age({
  links,
  timeMs,
}: {
  readonly links: readonly MeshLink[]
  readonly timeMs: number
}): JSX.Element {
  const ageMs = links.reduce((oldest, { AgeMs }) => Math.max(oldest, AgeMs), 0)
  return (
    <span>
      Oldest measurement: <Ago time={timeMs - ageMs} />
    </span>
  )
}

interface SelectionProps {
  readonly node: NodeSummary | undefined
  readonly links: readonly MeshLink[]
}

function Selection({ node, links }: SelectionProps): JSX.Element {
  const isAlone = useSwarm().nodes.size === 1
  if (isAlone) return <p class="muted">Links appear here when another node joins the swarm.</p>
  if (node === undefined) return <p class="muted">Select a node to see its links.</p>
  const own = links.filter(({ Nodes }) => Nodes.includes(node.ID))
  const relayed = links.length - own.length
  return (
    <p>
      <NodeLink id={node.ID} /> has {linksSummary(own)}.
      {relayed > 0 && ` It relays ${pluralise(relayed, 'link')}.`}
    </p>
  )
}

function Warnings({ warnings }: { readonly warnings: readonly string[] }): JSX.Element | null {
  const swarm = useSwarm()
  if (!swarm.source.IsManager) {
    return <Notice tone="idle">Only this node’s links are shown. {managerAdvice(swarm)}</Notice>
  }
  if (warnings.length === 0) return null
  return (
    <Notice tone="warning">
      <details open={warnings.length <= WARNINGS_SHOWN_MAX}>
        <summary>
          {pluralise(warnings.length, 'node')} did not report. Links are still shown if their other
          end did.
        </summary>
        {warnings.map((warning) => (
          <p class="sentence">{warning}</p>
        ))}
      </details>
    </Notice>
  )
}
