/** `/volumes`: the volumes of all nodes, with their copies and backups. */
import type { JSX } from 'preact'
import { withIncluded } from '../../../../../api/problems/problem.ts'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import type { ListedVolumeJson } from '../../../../../api/volumes/location-json.ts'
import { sizeText } from '../../../../../formats/size-text.ts'
import { RequestError, routePath } from '../../api/api.ts'
import { Badge } from '../../components/badge.tsx'
import { Empty, Notice, managerAdvice } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useCanChange, useSwarm } from '../../dashboard-context.ts'
import { useQuery } from '../../router.tsx'
import type { StateLabel } from '../../swarm/states.ts'
import type { SwarmState } from '../../swarm/swarm-state.ts'
import {
  TablePage,
  both,
  labelColumns,
  useListing,
  useManagerPath,
  useServices,
  usersColumn,
} from '../tables/table-page.tsx'
import { LocalVolumes } from './local-volumes.tsx'
import { Backup, Copies } from './protection.tsx'
import { RemoveVolume } from './remove-volume.tsx'

const NOT_FOUND = 404

export function Volumes(): JSX.Element {
  const [swarm, canChange] = [useSwarm(), useCanChange()]
  const [size, setSize] = useQuery('size')
  const path = routePath('GET /skein/volumes', { query: size === '1' ? { size } : {} })
  const list = useListing(useManagerPath(path), ['volume', 'service', 'node'])
  const resource = both(list, useServices())
  if (!swarm.source.IsManager) return <LocalVolumes reason={managerAdvice(swarm)} />
  if (list.error instanceof RequestError && list.error.status === NOT_FOUND) {
    return <LocalVolumes reason="Listing all nodes needs Skein 0.4.0 or later on this manager." />
  }
  const measure = size !== '1' && (
    <button type="button" onClick={() => setSize('1')}>
      Measure sizes
    </button>
  )
  return (
    <TablePage
      title="Volumes"
      subtitle="The volumes on all nodes, with their copies and backups."
      command="skein volume ls --all-nodes"
      resource={resource}
      actions={measure}
    >
      {([{ Volumes: volumes, Warnings }, services]) => (
        <>
          <ProblemList
            problems={withIncluded(swarm.status.Problems).filter(({ Kind }) =>
              /^(volume|backup)-|^standby-(copy|data)/.test(Kind),
            )}
          />
          {Warnings.length > 0 && (
            <Notice tone="warning">
              {Warnings.map((warning) => (
                <p key={warning} class="sentence">
                  {warning}
                </p>
              ))}
            </Notice>
          )}
          <Table
            isMain
            label="Volumes"
            columns={[
              ...volumeColumns(services, swarm),
              ...(size === '1' ? [SIZE_COLUMN] : []),
              ...labelColumns<ListedVolumeJson>(({ Labels }) => Labels).slice(1),
              ...(canChange ? [removalColumn(volumes, list.reload)] : []),
            ]}
            rows={volumes}
            keyOf={({ Name, NodeID }) => `${Name} ${NodeID}`}
            empty={<Empty title="No volumes were found" command="skein volume create NAME" />}
          />
        </>
      )}
    </TablePage>
  )
}

const SIZE_COLUMN: Column<ListedVolumeJson> = {
  title: 'Size',
  value: ({ SizeBytes = -1 }) => SizeBytes,
  render: ({ SizeBytes }) =>
    SizeBytes === undefined ? <span class="muted">unknown</span> : sizeText(SizeBytes),
  isNumeric: true,
}

function volumeColumns(
  services: readonly ServiceJson[],
  swarm: SwarmState,
): Column<ListedVolumeJson>[] {
  const serviceNames = new Set(services.map(({ Spec }) => Spec.Name))
  return [
    { title: 'Name', value: ({ Name }) => Name },
    { title: 'Node', value: ({ Node }) => Node },
    {
      title: 'State',
      value: (volume) => volumeLabel(volume).text,
      render: (volume) => <Badge {...volumeLabel(volume)} />,
    },
    usersColumn('Used by', ({ Users }) =>
      Users.map((name) => ({ name, isService: serviceNames.has(name) })),
    ),
    { title: 'Copies', render: (volume) => <Copies volume={volume} swarm={swarm} /> },
    { title: 'Backup', render: (volume) => <Backup volume={volume} services={services} /> },
  ]
}

function volumeLabel({ Presence, Role, Users }: ListedVolumeJson): StateLabel {
  if (Presence === 'missing') return { tone: 'bad', text: 'missing' }
  if (Presence === 'unknown') return { tone: 'warning', text: `last known: ${Role}` }
  if (Role === 'abandoned') return { tone: 'warning', text: Role }
  return { tone: Role === 'live' && Users.length > 0 ? 'good' : 'idle', text: Role }
}

function removalColumn(
  all: readonly ListedVolumeJson[],
  onDone: () => void,
): Column<ListedVolumeJson> {
  return {
    title: 'Actions',
    render: (volume) =>
      volume.Users.length === 0 && <RemoveVolume volume={volume} all={all} onDone={onDone} />,
  }
}
