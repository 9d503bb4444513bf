/** `/services/NAME` */
import type { JSX } from 'preact'
import { useMemo, useRef } from 'preact/hooks'
import type { ServiceSummary, TaskSummary } from '../../../../../api/changes/change-json.ts'
import { commandLine } from '../../../actions.ts'
import { UsageCharts } from '../../charts/usage-charts.tsx'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Card, Facts, Page, Tabs } from '../../components/layout.tsx'
import { Empty, Notice, OnManager, managerAdvice } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Logs } from '../../logs/logs.tsx'
import { Link, pathOf } from '../../router.tsx'
import { problemsOf, serviceLabel } from '../../swarm/states.ts'
import { findByName } from '../../swarm/swarm-state.ts'
import { Definition } from './definition.tsx'
import { Explanation } from './explanation.tsx'
import { LastUpdate } from './last-update.tsx'
import { CurrentUpdate } from './current-update.tsx'
import { Schedule } from './schedule.tsx'
import { ServiceActions } from './service-actions.tsx'
import { modeText, portsText, replicasText } from './service-text.ts'
import { Replicas } from './task-tables.tsx'
import { Standbys } from './standbys.tsx'
import './service.css'

const PARENT = { text: 'Services', href: '/services' }

interface ServiceProps {
  readonly service: ServiceSummary
  readonly tasks: readonly TaskSummary[]
}

export function ServiceView({ name }: { readonly name: string }): JSX.Element {
  const service = findByName(useSwarm().services, name)
  const lastName = useRef<string>(undefined)
  lastName.current = service?.Name ?? lastName.current
  if (service !== undefined) return <ServicePage key={service.ID} service={service} />
  const wasSeen = lastName.current !== undefined
  return (
    <Page title={lastName.current ?? name} parent={PARENT}>
      <Empty title={wasSeen ? 'This service has been removed' : 'There is no such service'}>
        <Link href="/services">Show all services</Link>
      </Empty>
    </Page>
  )
}

function ServicePage({ service }: { readonly service: ServiceSummary }): JSX.Element {
  const swarm = useSwarm()
  const tasks = useMemo(
    () => [...swarm.tasks.values()].filter(({ ServiceID }) => ServiceID === service.ID),
    [swarm.tasks],
  )
  const props = { service, tasks }
  const lastUpdate = (
    <OnManager what="The last update">
      <LastUpdate service={service} />
    </OnManager>
  )
  const definition = (
    <OnManager what="The definition">
      <Definition service={service} />
    </OnManager>
  )
  const explanation = <Explanation id={service.ID} name={service.Name} />
  return (
    <Page
      title={service.Name}
      parent={PARENT}
      badges={<Badge {...serviceLabel(service, swarm)} />}
      actions={<ServiceActions service={service} />}
    >
      <ProblemList problems={problemsOf(service.ID, swarm.status.Problems)} />
      <CurrentUpdate {...props} />
      <Tabs
        tabs={[
          { name: 'overview', text: 'Overview', content: <Summary {...props} /> },
          { name: 'definition', text: 'Definition', content: definition },
          { name: 'logs', text: 'Logs', content: <ServiceLogs {...props} /> },
          { name: 'update', text: 'Last update', content: lastUpdate },
          { name: 'explain', text: 'Explain', content: explanation },
        ]}
      />
    </Page>
  )
}

function Summary({ service, tasks }: ServiceProps): JSX.Element {
  const { Image, Stack, UpdatedAt } = service
  const stack = Stack === '' ? undefined : <Link href={pathOf('stacks', Stack)}>{Stack}</Link>
  return (
    <>
      <Card title="Details">
        <Facts
          facts={[
            ['Image', Image],
            ['Replicas', replicasText(service)],
            ['Mode', modeText(service)],
            ['Ports', portsText(service) || 'none'],
            ['Stack', stack],
            ['Updated', <Ago time={UpdatedAt} />],
          ]}
        />
      </Card>
      {service.IsScheduled && (
        <OnManager what="The schedule">
          <Schedule service={service} />
        </OnManager>
      )}
      <UsageCharts kind="service" id={service.ID} />
      <Replicas tasks={tasks} />
      <Standbys serviceId={service.ID} />
    </>
  )
}

/** A worker cannot read the logs of a service, but it can read those of its own containers. */
function ServiceLogs({ service, tasks }: ServiceProps): JSX.Element {
  const swarm = useSwarm()
  const command = commandLine(['service', 'logs', '--follow', service.Name])
  if (swarm.source.IsManager) {
    const sources = [{ path: pathOf('services', service.ID) }]
    return <Logs key="swarm" showsOrigin sources={sources} tasks={tasks.length} command={command} />
  }
  const sources = tasks.flatMap(({ ID, NodeID, ContainerID }) => {
    const isLocal = NodeID === swarm.source.NodeID && ContainerID !== undefined
    return isLocal ? [{ path: pathOf('containers', ContainerID), taskId: ID }] : []
  })
  return (
    <>
      <Notice tone="idle">Only the tasks on this node are included. {managerAdvice(swarm)}</Notice>
      {sources.length === 0 ? (
        <Empty title="This node has no tasks of this service" />
      ) : (
        <Logs showsOrigin sources={sources} tasks={sources.length} command={command} />
      )}
    </>
  )
}
