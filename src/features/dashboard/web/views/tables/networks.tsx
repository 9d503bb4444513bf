/** `/networks`: the swarm's networks and this node's own. */
import type { JSX } from 'preact'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useIsManager, useSwarm } from '../../dashboard-context.ts'
import {
  TablePage,
  both,
  labelColumns,
  servicesWhere,
  timeColumn,
  useListing,
  useServices,
  usersColumn,
} from './table-page.tsx'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import type { NetworkJson } from '../../../../../api/networks/network-json.ts'

export function Networks(): JSX.Element {
  const { Name: node } = useSwarm().source
  const isManager = useIsManager()
  const networks = useListing<readonly NetworkJson[]>('/networks', ['network'])
  const services = useServices()
  const resource = both(networks, isManager ? services : { ...networks, data: [] })
  const columns = (all: readonly ServiceJson[]): Column<NetworkJson>[] => [
    { title: 'Name', value: ({ Name }) => Name },
    { title: 'Driver', value: driverText },
    { title: 'Scope', value: ({ Scope }) => Scope },
    {
      title: 'Subnets',
      value: ({ IPAM }) => (IPAM.Config ?? []).map(({ Subnet }) => Subnet).join(', '),
    },
    ...(isManager
      ? [
          usersColumn<NetworkJson>('Services', (row) =>
            servicesWhere(all, (service) => uses(service, row)),
          ),
        ]
      : []),
    ...labelColumns<NetworkJson>(({ Labels }) => Labels),
    timeColumn('Created', ({ Created }) => Created),
  ]
  const note = isManager ? '' : ' A manager also shows which services use each network.'
  return (
    <TablePage
      title="Networks"
      subtitle={`Networks with local scope exist only on ${node}.${note}`}
      command="skein network ls"
      resource={resource}
    >
      {([rows, all]) => (
        <Table
          isMain
          label="Networks"
          columns={columns(all)}
          rows={rows}
          keyOf={({ Id }) => Id}
          empty={<Empty title="There are no networks" command="skein network create NAME" />}
        />
      )}
    </TablePage>
  )
}

function driverText({ Driver, Internal, Attachable, Options }: NetworkJson): string {
  const traits = {
    internal: Internal,
    attachable: Attachable,
    encrypted: Options['encrypted'] !== undefined,
  }
  return [Driver, ...Object.entries(traits).flatMap(([name, isSet]) => (isSet ? name : []))].join(
    ', ',
  )
}

function uses({ Spec, Endpoint }: ServiceJson, { Id, Name, Ingress }: NetworkJson): boolean {
  if (Ingress) return (Endpoint.Ports ?? []).some(({ PublishMode }) => PublishMode !== 'host')
  return (Spec.TaskTemplate.Networks ?? []).some(({ Target }) => Target === Id || Target === Name)
}
