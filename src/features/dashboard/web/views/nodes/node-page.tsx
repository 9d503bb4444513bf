/** `/nodes/ID`: one node, with its problems, tasks, usage, storage and labels. */
import type { JSX } from 'preact'
import type { NodeSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { UsageCharts } from '../../charts/usage-charts.tsx'
import { Ago } from '../../components/ago.tsx'
import { Badge, Tag } from '../../components/badge.tsx'
import { Card, Facts, Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, listPath, pathOf, useQuery } from '../../router.tsx'
import { hasEnded, problemsOf, roleText, taskLabel, taskName } from '../../swarm/states.ts'
import { NodeActions } from './node-actions.tsx'
import { isOverMeteredLink, resourcesText } from './node-facts.ts'
import { NodeLabels } from './node-labels.tsx'
import { NoSwarm, NodeBadges } from './node-list.tsx'
import { Storage } from './node-storage.tsx'
import './nodes.css'

const PARENT = { text: 'Nodes', href: '/nodes' }

/** `name` is the node's ID or its name. */
export function NodePage({ name }: { readonly name: string }): JSX.Element {
  const { nodes, source, status } = useSwarm()
  if (nodes.size === 0) return <NoSwarm title={name} />
  const named = [...nodes.values()].filter(({ Name }) => Name === name)
  const node = nodes.get(name) ?? (named.length === 1 ? named[0] : undefined)
  if (node === undefined) return <NoSuchNode name={name} isAmbiguous={named.length > 1} />
  const badges = (
    <>
      <NodeBadges node={node} />
      <Tag>{roleText(node)}</Tag>
      {node.ID === source.NodeID && <Tag>this node</Tag>}
    </>
  )
  return (
    <Page
      title={node.Name}
      parent={PARENT}
      badges={badges}
      subtitle={<code>{node.ID}</code>}
      actions={<NodeActions node={node} />}
    >
      <ProblemList problems={problemsOf(node.ID, status.Problems)} />
      <Details node={node} />
      <Usage node={node} />
      <div class="columns node-columns">
        <div class="page">
          <Tasks node={node} />
          <NodeLabels node={node} />
        </div>
        <Storage key={node.ID} node={node} />
      </div>
    </Page>
  )
}

function NoSuchNode({
  name,
  isAmbiguous,
}: {
  readonly name: string
  readonly isAmbiguous: boolean
}): JSX.Element {
  return (
    <Page title="Node not found" parent={PARENT}>
      {isAmbiguous ? (
        <Empty title={`Several nodes are named ${name}`}>
          <Link href={listPath('nodes', name)}>Choose one from the list</Link>
        </Empty>
      ) : (
        <Empty title={`The swarm has no node ${name}`}>It may have been removed or revoked.</Empty>
      )}
    </Page>
  )
}

function Details({ node }: { readonly node: NodeSummary }): JSX.Element {
  const links = <Link href={`/mesh?node=${encodeURIComponent(node.ID)}`}>Show its links</Link>
  return (
    <Card title="Details" aside={links}>
      <Facts
        facts={[
          ['Address', node.Address],
          ['Resources', resourcesText(node)],
          ['Architecture', node.Architecture],
          ['Version', node.Version],
          ['Executor', node.Executor],
          ['Last changed', <Ago time={node.UpdatedAt} />],
          ['Message', node.Message || undefined],
        ]}
      />
    </Card>
  )
}

/** The charts measure the node every two seconds, which costs money on a metered link. */
function Usage({ node }: { readonly node: NodeSummary }): JSX.Element {
  const isMetered = isOverMeteredLink(node, useSwarm())
  const [charts, setCharts] = useQuery('charts')
  if (!isMetered || charts === '1') return <UsageCharts kind="node" id={node.ID} />
  const button = (
    <button type="button" onClick={() => setCharts('1')}>
      Show charts
    </button>
  )
  return (
    <Card title="Usage" aside={button}>
      <p class="muted">The link to this node is metered, and live charts use it constantly.</p>
    </Card>
  )
}

function Tasks({ node }: { readonly node: NodeSummary }): JSX.Element {
  const swarm = useSwarm()
  const rows = [...swarm.tasks.values()]
    .filter((task) => task.NodeID === node.ID && !hasEnded(task))
    .toSorted((a, b) => byName(taskName(a, swarm), taskName(b, swarm)))
  const columns: readonly Column<TaskSummary>[] = [
    {
      title: 'Task',
      render: (task) => <Link href={pathOf('tasks', task.ID)}>{taskName(task, swarm)}</Link>,
    },
    {
      title: 'State',
      render: (task) => (
        <>
          <Badge {...taskLabel(task, swarm)} />
          {task.Err !== undefined && <p class="muted">{task.Err}</p>}
        </>
      ),
    },
    { title: 'Changed', render: ({ Timestamp }) => <Ago time={Timestamp} /> },
  ]
  return (
    <Card title="Tasks">
      <Table
        label="Tasks"
        columns={columns}
        rows={rows}
        keyOf={({ ID }) => ID}
        empty={<p class="muted">No tasks are running on this node.</p>}
      />
    </Card>
  )
}
