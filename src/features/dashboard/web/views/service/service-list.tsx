/** `/services` */
import type { JSX } from 'preact'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { serviceLabel } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import { modeText, portsText, replicasText } from './service-text.ts'

export function serviceColumns(swarm: SwarmState): readonly Column<ServiceSummary>[] {
  return [
    {
      title: 'Name',
      value: ({ Name }) => Name,
      render: ({ Name }) => <Link href={pathOf('services', Name)}>{Name}</Link>,
    },
    {
      title: 'State',
      value: (service) => serviceLabel(service, swarm).text,
      render: (service) => <Badge {...serviceLabel(service, swarm)} />,
    },
    { title: 'Replicas', value: replicasText },
    { title: 'Mode', value: modeText },
    { title: 'Image', value: ({ Image }) => Image },
    { title: 'Ports', value: portsText },
    {
      title: 'Updated',
      value: ({ UpdatedAt }) => Date.parse(UpdatedAt),
      render: ({ UpdatedAt }) => <Ago time={UpdatedAt} />,
    },
  ]
}

export function ServiceList(): JSX.Element {
  const swarm = useSwarm()
  const empty = (
    <Empty title="There are no services" command="skein service create --name web IMAGE">
      <Link href="/stacks">Deploy a stack</Link>, or create a service on the command line.
    </Empty>
  )
  return (
    <Page title="Services">
      <Table
        isMain
        label="Services"
        columns={serviceColumns(swarm)}
        rows={[...swarm.services.values()].toSorted((a, b) => byName(a.Name, b.Name))}
        keyOf={({ ID }) => ID}
        empty={empty}
      />
    </Page>
  )
}
