/** Tables of tasks: the replicas of a service, and the attempts in one slot. */
import type { JSX } from 'preact'
import type { TaskSummary } from '../../../../../api/changes/change-json.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge, Tag } from '../../components/badge.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { hasEnded, slotKey, taskLabel, taskName } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { reasonOf, slotsOf } from './slots.ts'

export function NodeLink({ id }: { readonly id: string }): JSX.Element {
  const node = useSwarm().nodes.get(id)
  if (node !== undefined) return <Link href={pathOf('nodes', id)}>{node.Name}</Link>
  return <span class="muted">{id === '' ? 'not assigned' : 'a removed node'}</span>
}

function stateColumns(swarm: SwarmState): readonly Column<TaskSummary>[] {
  return [
    {
      title: 'State',
      render: (task) => (
        <span class="row">
          <Badge {...taskLabel(task, swarm)} />
          {task.IsOutdated && !hasEnded(task) && <Tag>outdated</Tag>}
        </span>
      ),
    },
    { title: 'Node', render: ({ NodeID }) => <NodeLink id={NodeID} /> },
    { title: 'Since', render: ({ Timestamp }) => <Ago time={Timestamp} /> },
  ]
}

export function Replicas({ tasks }: { readonly tasks: readonly TaskSummary[] }): JSX.Element {
  const swarm = useSwarm()
  const slots = new Map(slotsOf(tasks).map((slot) => [slot.key, slot]))
  const details = (task: TaskSummary): JSX.Element | string => {
    if (task.Err !== undefined) return task.Err
    const failed = slots.get(slotKey(task))?.attempts.find(({ Err }) => Err !== undefined)
    if (failed === undefined) return task.State === 'running' ? '' : reasonOf(task)
    return (
      <span class="muted">
        An attempt ended <Ago time={failed.Timestamp} />: {failed.Err?.replace(/^task: /, '')}
      </span>
    )
  }
  const columns: readonly Column<TaskSummary>[] = [
    {
      title: 'Task',
      render: (task) => <Link href={pathOf('tasks', task.ID)}>{taskName(task, swarm)}</Link>,
    },
    ...stateColumns(swarm),
    { title: 'Details', render: details },
  ]
  return (
    <Card title="Replicas">
      <Table
        label="Replicas"
        columns={columns}
        rows={[...slots.values()].map(({ current }) => current)}
        keyOf={slotKey}
        empty={<Empty title="This service has no tasks" />}
      />
    </Card>
  )
}

export function Attempts({ task }: { readonly task: TaskSummary }): JSX.Element {
  const swarm = useSwarm()
  const key = slotKey(task)
  const [slot] = slotsOf([...swarm.tasks.values()].filter((other) => slotKey(other) === key))
  const link = ({ ID }: TaskSummary): JSX.Element =>
    ID === task.ID ? (
      <span>This task</span>
    ) : (
      <Link class="mono" href={pathOf('tasks', ID)}>
        {ID.slice(0, 12)}
      </Link>
    )
  return (
    <Card title="Attempts in this slot" aside="newest first">
      <Table
        label="Attempts"
        columns={[
          { title: 'Task', render: link },
          ...stateColumns(swarm),
          { title: 'Reason', render: reasonOf },
        ]}
        rows={slot?.attempts ?? []}
        keyOf={({ ID }) => ID}
        empty={<Empty title="The swarm keeps no tasks of this slot" />}
      />
    </Card>
  )
}
