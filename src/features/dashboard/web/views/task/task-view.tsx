/** `/tasks/ID` */
import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import type { TaskSummary } from '../../../../../api/changes/change-json.ts'
import { commandLine } from '../../../actions.ts'
import { Badge, Tag } from '../../components/badge.tsx'
import { Page, Tabs } from '../../components/layout.tsx'
import { Empty, Loading, Notice, OnManager } from '../../components/notices.tsx'
import { useCanChange, useIsConnected, useSwarm } from '../../dashboard-context.ts'
import { Logs } from '../../logs/logs.tsx'
import { Link, pathOf } from '../../router.tsx'
import { hasEnded, isWanted, slotKey, taskLabel, taskName } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { Shell } from '../../terminal/shell.tsx'
import { Explanation } from '../service/explanation.tsx'
import { reasonOf } from '../service/slots.ts'
import { TaskHistory } from './task-history.tsx'
import { withObservation } from './timeline.ts'

const SERVICES = { text: 'Services', href: '/services' }

interface Memory {
  readonly task: TaskSummary
  readonly title: string
  readonly seen: readonly TaskSummary[]
}

export function TaskView({ name: id }: { readonly name: string }): JSX.Element {
  const swarm = useSwarm()
  const current = swarm.tasks.get(id)
  // A task that is removed stays on screen as it was last seen.
  const memory = useRef<Memory>(undefined)
  if (current !== undefined) {
    const hasService = swarm.services.has(current.ServiceID)
    const title = (hasService ? undefined : memory.current?.title) ?? taskName(current, swarm)
    const seen = withObservation(memory.current?.seen ?? [], current)
    memory.current = { task: current, title, seen }
  }
  const isRemoved = current === undefined && !swarm.isAwaitingHistory
  if (memory.current !== undefined) return <TaskPage {...memory.current} isRemoved={isRemoved} />
  if (!isRemoved)
    return (
      <Page title="Task" parent={SERVICES}>
        <Loading />
      </Page>
    )
  return (
    <Page title="Task not found" parent={SERVICES}>
      <Empty title="There is no such task">
        The swarm keeps only the most recent tasks of each replica.
      </Empty>
    </Page>
  )
}

function TaskPage(props: Memory & { readonly isRemoved: boolean }): JSX.Element {
  const { task, title, seen, isRemoved } = props
  const swarm = useSwarm()
  const service = swarm.services.get(task.ServiceID)
  const label = isRemoved ? ({ tone: 'idle', text: 'removed' } as const) : taskLabel(task, swarm)
  const tabs = [
    { name: 'history', text: 'History', content: <TaskHistory {...{ task, seen, isRemoved }} /> },
    { name: 'logs', text: 'Logs', content: <TaskLogs task={task} /> },
    { name: 'explain', text: 'Explain', content: <Explanation id={task.ID} name={task.ID} /> },
  ]
  const shell = { name: 'shell', text: 'Shell', content: <TaskShell {...{ task, isRemoved }} /> }
  return (
    <Page
      title={title}
      subtitle={<code>{task.ID}</code>}
      parent={service ? { text: service.Name, href: pathOf('services', service.Name) } : SERVICES}
      badges={
        <>
          <Badge {...label} />
          {task.IsOutdated && <Tag>outdated</Tag>}
        </>
      }
    >
      <TaskNotice task={task} isRemoved={isRemoved} />
      <Tabs tabs={useCanChange() ? [...tabs, shell] : tabs} />
    </Page>
  )
}

interface TaskProps {
  readonly task: TaskSummary
  readonly isRemoved: boolean
}

/** Says why a task is not running, and links to the task that has replaced it. */
function TaskNotice({ task, isRemoved }: TaskProps): JSX.Element | null {
  const swarm = useSwarm()
  const text = isRemoved ? 'This task has been removed from the swarm.' : situation(task, swarm)
  if (text === undefined) return null
  const successor = [...swarm.tasks.values()].find(
    (other) => other.ID !== task.ID && slotKey(other) === slotKey(task) && isWanted(other),
  )
  return (
    <Notice tone={isRemoved ? 'idle' : taskLabel(task, swarm).tone}>
      <p class="sentence">{text}</p>
      {successor && <Link href={pathOf('tasks', successor.ID)}>Go to the slot’s current task</Link>}
    </Notice>
  )
}

function situation(task: TaskSummary, { nodes }: SwarmState): string | undefined {
  if (hasEnded(task)) return `This task has ended: ${reasonOf(task) || task.State}`
  const node = nodes.get(task.NodeID)
  if (node === undefined || node.State === 'ready') return task.Err
  const state = node.State === 'down' ? 'down' : 'unreachable'
  return `Node ${node.Name} is ${state}. Its last report said that this task was ${task.State}.`
}

function TaskLogs({ task }: { readonly task: TaskSummary }): JSX.Element {
  const { source } = useSwarm()
  const command = commandLine(['logs', '--follow', task.ID])
  const logs = (path: string): JSX.Element => {
    const sources = [{ path, taskId: task.ID }]
    return <Logs key={path} sources={sources} tasks={1} showsOrigin={false} command={command} />
  }
  if (source.IsManager || task.NodeID !== source.NodeID) {
    return (
      <OnManager what="The log of another node’s task">{logs(pathOf('tasks', task.ID))}</OnManager>
    )
  }
  if (task.ContainerID === undefined) return <Empty title="This task has no container" />
  return logs(pathOf('containers', task.ContainerID))
}

function TaskShell({ task, isRemoved }: TaskProps): JSX.Element {
  const swarm = useSwarm()
  const offline = useIsConnected() ? undefined : 'A shell needs a connection to the node.'
  const obstacle = isRemoved
    ? 'This task has been removed.'
    : (offline ?? shellObstacle(task, swarm))
  const shell = <Shell containerId={task.ContainerID ?? ''} obstacle={obstacle} />
  if (task.NodeID === swarm.source.NodeID) return shell
  return <OnManager what="A shell on another node">{shell}</OnManager>
}

function shellObstacle(task: TaskSummary, { nodes }: SwarmState): string | undefined {
  if (hasEnded(task)) return 'A shell needs a running container, and this task has ended.'
  if (task.ContainerID === undefined) return 'The container has not started yet.'
  const node = nodes.get(task.NodeID)
  return node?.State === 'down' ? `A shell cannot be opened while ${node.Name} is down.` : undefined
}
