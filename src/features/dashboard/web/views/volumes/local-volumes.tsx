/** The volumes of the node that serves the dashboard, if it cannot list those of all nodes. */
import type { JSX } from 'preact'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import {
  TablePage,
  both,
  labelColumns,
  timeColumn,
  useListing,
  usersColumn,
} from '../tables/table-page.tsx'
import type { Labels, User } from '../tables/table-page.tsx'
import type { VolumeJson } from '../../../../../api/volumes/volume-json.ts'
import type { ContainerJson } from '../../../../../api/containers/container-list-json.ts'

const SERVICE_LABEL = 'com.docker.swarm.service.name'

export function LocalVolumes({ reason }: { readonly reason: string }): JSX.Element {
  const { Name: node } = useSwarm().source
  // A volume's name may come from a template, so its users are found among containers, not specs.
  const resource = both(
    useListing<{ readonly Volumes: readonly VolumeJson[] }>('/volumes', ['volume']),
    useListing<readonly ContainerJson[]>('/containers/json?all=1', ['volume', 'container']),
  )
  const columns = (containers: readonly ContainerJson[]): Column<VolumeJson>[] => [
    { title: 'Name', value: ({ Name }) => Name },
    { title: 'Storage', value: ({ Options }) => storageText(Options, node) },
    usersColumn('Used by', ({ Name }) =>
      containers.filter(({ Mounts }) => Mounts.some((mount) => mount.Name === Name)).map(userOf),
    ),
    ...labelColumns<VolumeJson>((volume) => volume.Labels),
    timeColumn('Created', ({ CreatedAt }) => CreatedAt),
  ]
  const subtitle = `These volumes are on ${node}. ${reason}`
  return (
    <TablePage title="Volumes" subtitle={subtitle} command="skein volume ls" resource={resource}>
      {([{ Volumes: rows }, containers]) => (
        <Table
          isMain
          label="Volumes"
          columns={columns(containers)}
          rows={rows}
          keyOf={({ Name }) => Name}
          empty={
            <Empty title={`There are no volumes on ${node}`} command="skein volume create NAME" />
          }
        />
      )}
    </TablePage>
  )
}

function storageText(options: Labels, node: string): string {
  const { type = '', device = '' } = options ?? {}
  if (type === '' && device === '') return `disk of ${node}`
  return [...new Set([type === 'none' ? 'bind' : type, device])].join(' ')
}

function userOf({ Names: [name = ''], Labels: labels }: ContainerJson): User {
  const service = labels[SERVICE_LABEL]
  return { name: service ?? name.slice(1), isService: service !== undefined }
}
