/** How a service is configured. Variables, secrets and configs appear only by name. */
import type { JSX } from 'preact'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import type { NetworkJson } from '../../../../../api/networks/network-json.ts'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import { byName, shellWord } from '../../../../../base/wording.ts'
import type { MountSpec, NetworkAttachment, ServiceSpec } from '../../../../../store/specs/spec.ts'
import { commandLine } from '../../../actions.ts'
import { useResource } from '../../api/use-resource.ts'
import { Tag } from '../../components/badge.tsx'
import { EquivalentCommand } from '../../components/dialog.tsx'
import { Card, Facts } from '../../components/layout.tsx'
import { Loaded } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { Link, listPath } from '../../router.tsx'
import { both } from '../tables/table-page.tsx'
import {
  healthcheckText,
  mountOptionsText,
  mountedFiles,
  resourcesText,
} from './definition-text.ts'
import {
  placementText,
  restartText,
  updateText,
  variableNames,
  type MountedFile,
} from './definition-text.ts'

const NONE = <p class="muted">None</p>

const MOUNT_COLUMNS: readonly Column<MountSpec>[] = [
  { title: 'Target', value: ({ Target }) => Target },
  { title: 'Type', value: ({ Type }) => Type },
  {
    title: 'Source',
    render({ Type, Source = '' }) {
      if (Type !== 'volume') return Source
      // A template stands for several volumes, whose names start with the text before it.
      const href = listPath('volumes', Source.replace(/\{\{[^]*/, ''))
      return Source === '' ? 'anonymous' : <Link href={href}>{Source}</Link>
    },
  },
  { title: 'Options', value: mountOptionsText },
]

const FILE_COLUMNS: readonly Column<MountedFile>[] = [
  {
    title: 'Name',
    render: ({ kind, name }) => <Link href={listPath(`${kind}s`, name)}>{name}</Link>,
  },
  { title: 'Type', value: ({ kind }) => kind },
  { title: 'Path', value: ({ path }) => path },
]

interface SpecProps {
  readonly spec: ServiceSpec
}

export function Definition({ service }: { readonly service: ServiceSummary }): JSX.Element {
  const options = { version: service.SpecVersion }
  const resource = both(
    useResource<ServiceJson>(`/services/${service.ID}?insertDefaults=true`, options),
    useResource<readonly NetworkJson[]>('/networks', options),
  )
  return (
    <>
      <Loaded resource={resource}>
        {([{ Spec: spec }, networks]) => (
          <>
            <Settings spec={spec} />
            <div class="columns">
              <List
                title="Mounts"
                columns={MOUNT_COLUMNS}
                rows={spec.TaskTemplate.ContainerSpec.Mounts ?? []}
              />
              <Networks spec={spec} networks={networks} />
              <Variables spec={spec} />
              <List
                title="Secrets and configs"
                columns={FILE_COLUMNS}
                rows={mountedFiles(spec.TaskTemplate.ContainerSpec)}
              />
            </div>
            <Labels spec={spec} />
          </>
        )}
      </Loaded>
      <EquivalentCommand text={commandLine(['service', 'inspect', '--pretty', service.Name])} />
    </>
  )
}

interface ListProps<T> {
  readonly title: string
  readonly columns: readonly Column<T>[]
  readonly rows: readonly T[]
}

function List<T>({ title, columns, rows }: ListProps<T>): JSX.Element {
  return (
    <Card title={title}>
      <Table
        label={title}
        columns={columns}
        rows={rows}
        keyOf={(row) => `${rows.indexOf(row)}`}
        empty={NONE}
      />
    </Card>
  )
}

function Settings({ spec }: SpecProps): JSX.Element {
  const { ContainerSpec: container, Resources, RestartPolicy, Placement } = spec.TaskTemplate
  const { Command = [], Args = [], CapabilityAdd = [] } = container
  const command = [...Command, ...Args].map(shellWord).join(' ')
  return (
    <Card title="Settings">
      <Facts
        facts={[
          ['Limits', resourcesText(Resources?.Limits)],
          ['Reservations', resourcesText(Resources?.Reservations)],
          ['Placement', placementText(Placement)],
          ['Restart', restartText(RestartPolicy)],
          ['Updates', updateText(spec.UpdateConfig)],
          ['Health check', healthcheckText(container)],
          ['User', container.User || undefined],
          ['Working directory', container.Dir || undefined],
          ['Host name', container.Hostname || undefined],
          ['Root file system', container.ReadOnly === true ? 'read-only' : undefined],
          ['Added capabilities', CapabilityAdd.join(', ') || undefined],
          ['Log driver', spec.TaskTemplate.LogDriver?.Name || undefined],
        ]}
      />
      <Facts
        isWide
        facts={[
          ['Image', <code>{container.Image}</code>],
          ['Command', command === '' ? undefined : <pre>{command}</pre>],
        ]}
      />
    </Card>
  )
}

function Networks({
  spec,
  networks,
}: SpecProps & { readonly networks: readonly NetworkJson[] }): JSX.Element {
  const columns: readonly Column<NetworkAttachment>[] = [
    {
      title: 'Network',
      render({ Target }) {
        const name = networks.find(({ Id }) => Id === Target)?.Name ?? Target
        return <Link href={listPath('networks', name)}>{name}</Link>
      },
    },
    { title: 'Aliases', value: ({ Aliases = [] }) => Aliases.join(', ') },
  ]
  return (
    <List
      title="Networks"
      columns={columns}
      rows={spec.TaskTemplate.Networks ?? spec.Networks ?? []}
    />
  )
}

function Variables({ spec }: SpecProps): JSX.Element {
  const names = variableNames(spec.TaskTemplate.ContainerSpec)
  return (
    <Card title="Variables" aside="Values are never shown">
      {names.length === 0 ? (
        NONE
      ) : (
        <ul class="row mono" aria-label="Variables">
          {names.map((name) => (
            <li>
              <Tag>{name}</Tag>
            </li>
          ))}
        </ul>
      )}
    </Card>
  )
}

function Labels({ spec }: SpecProps): JSX.Element {
  const rows = Object.entries({
    service: spec.Labels,
    containers: spec.TaskTemplate.ContainerSpec.Labels,
  }).flatMap(([owner, labels = {}]) =>
    Object.entries(labels)
      .toSorted(([a], [b]) => byName(a, b))
      .map(([name, value]) => ({ owner, name, value })),
  )
  const columns: readonly Column<(typeof rows)[number]>[] = [
    { title: 'Label', value: ({ name }) => name },
    { title: 'Value', value: ({ value }) => value },
    { title: 'Set on', value: ({ owner }) => owner },
  ]
  return <List title="Labels" columns={columns} rows={rows} />
}
