/** `/nodes`: the members of the swarm, managers first. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { Badge, Tag } from '../../components/badge.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { nodeLabel, roleText } from '../../swarm/states.ts'
import { currentTasks, labelTexts } from './node-facts.ts'
import { NodeLink } from './node-link.tsx'
import { UsageStatus, usageColumns, useNodeUsage } from './node-usage.tsx'

export function NodeList(): JSX.Element {
  const swarm = useSwarm()
  const { nodes, status } = swarm
  const usage = useNodeUsage()
  const tasks = Map.groupBy(currentTasks(swarm), ({ NodeID }) => NodeID)
  const rows = [...nodes.values()].toSorted(
    (a, b) => byName(a.Role, b.Role) || byName(a.Name, b.Name),
  )
  const columns: readonly Column<NodeSummary>[] = [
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
      render: (node) => labelTexts(node).map((text) => [<Tag key={text}>{text}</Tag>, ' ']),
    },
  ]
  if (nodes.size === 0) return <NoSwarm title="Nodes" />
  return (
    <Page title="Nodes" subtitle={status.Nodes || undefined}>
      <ProblemList
        problems={status.Problems.filter(({ SubjectID: id }) => id === 'managers' || nodes.has(id))}
      />
      <Table
        label="Nodes"
        columns={columns}
        rows={rows}
        keyOf={({ ID }) => ID}
        empty={null}
        isMain
      />
      <UsageStatus usage={usage} />
    </Page>
  )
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
