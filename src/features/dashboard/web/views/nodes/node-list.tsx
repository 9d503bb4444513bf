/** `/nodes`: the members of the swarm, by site and managers first. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { isSiteProblem } from '../../../../../api/problems/problem.ts'
import { siteTitle, sitesText, worstFirst } from '../../../../../api/problems/site-summaries.ts'
import type { SiteJson } from '../../../../../api/problems/site-summaries.ts'
import { byName } from '../../../../../base/wording.ts'
import { Badge, Tag } from '../../components/badge.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { SiteHeading } from '../../components/site-heading.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { useQuery } from '../../router.tsx'
import { groupBySite, siteName } from '../../swarm/sites.ts'
import { nodeLabel, roleText } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { currentTasks, labelTexts } from './node-facts.ts'
import { NodeLink } from './node-link.tsx'
import { UsageStatus, usageColumns, useNodeUsage } from './node-usage.tsx'

export function NodeList(): JSX.Element {
  const swarm = useSwarm()
  const { nodes, status } = swarm
  const usage = useNodeUsage()
  const [wanted] = useQuery('site')
  const chosen = status.Sites?.find(({ Name }) => Name === wanted)?.Name
  const sorted = [...nodes.values()]
    .filter((node) => chosen === undefined || siteName(node) === chosen)
    .toSorted((a, b) => byName(a.Role, b.Role) || byName(a.Name, b.Name))
  const groups = groupBySite(swarm, sorted, (node) => ({ node, isFine: node.State === 'ready' }))
  const headings = new Map(
    groups.map((group) => [
      group.name,
      { key: group.name, heading: <SiteHeading group={group} /> },
    ]),
  )
  const problems = status.Problems.filter(
    (problem) =>
      (isSiteProblem(problem) ||
        problem.SubjectID === 'managers' ||
        nodes.has(problem.SubjectID)) &&
      (chosen === undefined || (problem.Site ?? chosen) === chosen),
  )
  if (nodes.size === 0) return <NoSwarm title="Nodes" />
  return (
    <Page title="Nodes" subtitle={status.Nodes || undefined}>
      <ProblemList problems={problems} />
      {status.Sites && <SitePicker sites={status.Sites} chosen={chosen ?? ''} />}
      <Table
        label="Nodes"
        columns={nodeColumns(swarm, usage)}
        rows={groups.flatMap(({ members }) => members)}
        keyOf={({ ID }) => ID}
        groupOf={status.Sites && ((node) => headings.get(siteName(node)))}
        empty={null}
        isMain
      />
      <UsageStatus usage={usage} />
    </Page>
  )
}

interface SitePickerProps {
  readonly sites: readonly SiteJson[]
  readonly chosen: string
}

function SitePicker({ sites, chosen }: SitePickerProps): JSX.Element {
  const [, setSite] = useQuery('site')
  return (
    <div class="row site-picker">
      <select
        aria-label="Site"
        value={chosen}
        onChange={(event) => setSite(event.currentTarget.value)}
      >
        <option value="">All sites</option>
        {worstFirst(sites).map(({ Name, State }) => (
          <option key={Name} value={Name}>{`${siteTitle(Name)} (${State})`}</option>
        ))}
      </select>
      <span class="muted">Sites: {sitesText(sites)}</span>
    </div>
  )
}

function nodeColumns(
  swarm: SwarmState,
  usage: ReturnType<typeof useNodeUsage>,
): readonly Column<NodeSummary>[] {
  const tasks = Map.groupBy(currentTasks(swarm), ({ NodeID }) => NodeID)
  return [
    { title: 'Name', value: ({ Name }) => Name, render: ({ ID }) => <NodeLink id={ID} /> },
    {
      title: 'State',
      value: (node) => nodeLabel(node).text,
      render: (node) => <NodeBadges node={node} />,
    },
    { title: 'Role', value: roleText },
    { title: 'Tasks', value: ({ ID }) => tasks.get(ID)?.length ?? 0 },
    ...usageColumns(usage),
    { title: 'Address', value: ({ Address }) => Address },
    { title: 'Version', value: ({ Version }) => Version },
    {
      title: 'Labels',
      value: (node) => labelTexts(node).join(' '),
      render: (node) =>
        labelTexts(node).map((text) => [<Tag key={text}>{shortLabel(text)}</Tag>, ' ']),
    },
  ]
}

function shortLabel(text: string): string {
  return text.replace(/(?<=^skein\.site=).*/s, siteTitle)
}

export function NodeBadges({ node }: { readonly node: NodeSummary }): JSX.Element {
  return (
    <div class="row">
      <Badge {...nodeLabel(node)} />
      {node.IsLowOnDisk && <Badge tone="warning" text="low on disk" />}
    </div>
  )
}

/** Replaces a page on a node that has no swarm, for example because it is locked or was revoked. */
export function NoSwarm({ title }: { readonly title: string }): JSX.Element {
  const { source, status } = useSwarm()
  return (
    <Page title={title}>
      <ProblemList problems={status.Problems} />
      <Empty title="No nodes to show">{source.Name} is not an active member of a swarm.</Empty>
    </Page>
  )
}
