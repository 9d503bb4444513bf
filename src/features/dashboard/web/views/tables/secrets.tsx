/** `/secrets` and `/configs`. The API never returns the content of a secret. */
import type { JSX } from 'preact'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { byName } from '../../../../../base/wording.ts'
import { backupSecretNames } from '../../../../../store/backup-secrets.ts'
import {
  TablePage,
  both,
  labelColumns,
  servicesWhere,
  timeColumn,
  useListing,
  useManagerPath,
  useServices,
  usersColumn,
} from './table-page.tsx'
import type { ServiceJson } from '../../../../../api/services/service-json.ts'
import type { SecretOrConfigJson } from '../../../../../api/secrets/secret-json.ts'

export function Secrets(): JSX.Element {
  return (
    <FileTable
      kind="secret"
      title="Secrets"
      subtitle="Only the tasks that use a secret can read its content."
    />
  )
}

export function Configs(): JSX.Element {
  return (
    <FileTable
      kind="config"
      title="Configs"
      subtitle="Files that the swarm stores and mounts into tasks."
    />
  )
}

interface FileTableProps {
  readonly kind: 'secret' | 'config'
  readonly title: string
  readonly subtitle: string
}

function FileTable({ kind, title, subtitle }: FileTableProps): JSX.Element {
  const files = useListing<readonly SecretOrConfigJson[]>(useManagerPath(`/${kind}s`), [kind])
  const resource = both(files, useServices())
  return (
    <TablePage
      title={title}
      subtitle={subtitle}
      command={`skein ${kind} ls`}
      managerOnly={title}
      resource={resource}
    >
      {([rows, services]) => (
        <Table
          isMain
          label={title}
          columns={columns(services, kind === 'secret' ? rows : [])}
          rows={rows.toSorted((a, b) => byName(a.Spec.Name, b.Spec.Name))}
          keyOf={({ ID }) => ID}
          empty={
            <Empty title={`There are no ${kind}s`} command={`skein ${kind} create NAME FILE`} />
          }
        />
      )}
    </TablePage>
  )
}

function columns(
  services: readonly ServiceJson[],
  secrets: readonly SecretOrConfigJson[],
): Column<SecretOrConfigJson>[] {
  const secretIds = new Map(secrets.map(({ ID, Spec }) => [Spec.Name, ID]))
  const repositoryId = ({ Spec }: ServiceJson): string | undefined =>
    backupSecretNames(Spec.Labels).flatMap((name) => secretIds.get(name) ?? [])[0]
  return [
    { title: 'Name', value: ({ Spec }) => Spec.Name },
    usersColumn('Services', ({ ID }) =>
      servicesWhere(services, (service) =>
        [...fileIds(service), repositoryId(service)].includes(ID),
      ),
    ),
    ...labelColumns<SecretOrConfigJson>(({ Spec }) => Spec.Labels),
    timeColumn('Created', ({ CreatedAt }) => CreatedAt),
    timeColumn('Updated', ({ UpdatedAt }) => UpdatedAt),
  ]
}

function fileIds({ Spec }: ServiceJson): string[] {
  const { Secrets: secrets = [], Configs: configs = [] } = Spec.TaskTemplate.ContainerSpec
  return [...secrets.map(({ SecretID }) => SecretID), ...configs.map(({ ConfigID }) => ConfigID)]
}
