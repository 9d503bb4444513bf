/** The settings that changed in the last update of a service. */
import type { JSX } from 'preact'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty, Loaded } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { changeText, type ChangeText } from './change-text.ts'
import { UPDATE_TITLES } from './current-update.tsx'
import { routePath } from '../../api/api.ts'

const COLUMNS: readonly Column<ChangeText>[] = [
  { title: 'Setting', value: ({ name }) => name },
  { title: 'Change', value: ({ kind }) => kind },
  { title: 'Before', render: ({ before }) => before && <del class="value bad">{before}</del> },
  { title: 'After', render: ({ after }) => after && <ins class="value good">{after}</ins> },
]

export function wasRollback({ Update }: ServiceSummary): boolean {
  return Update?.State.startsWith('rollback') === true
}

export function LastUpdate({ service }: { readonly service: ServiceSummary }): JSX.Element {
  const { Update: update } = service
  const outcome = update?.CompletedAt && (
    <span>
      {UPDATE_TITLES[update.State] ?? update.State} <Ago time={update.CompletedAt} />
    </span>
  )
  const title = `What changed in the ${wasRollback(service) ? 'rollback' : 'last update'}`
  return (
    <Card title={title} aside={outcome}>
      <Changes service={service} />
    </Card>
  )
}

interface ChangesProps {
  readonly service: ServiceSummary
  /** Shows what a rollback would do instead. */
  readonly isReversed?: boolean
}

export function Changes({ service, isReversed = false }: ChangesProps): JSX.Element {
  const path = routePath('GET /skein/services/{id}/last-update', { parameters: { id: service.ID } })
  const resource = useResource(path, { version: service.SpecVersion })
  const title = service.HasPreviousSpec
    ? 'The previous version has the same settings'
    : 'This service has not been updated'
  return (
    <Loaded resource={resource}>
      {({ Changes: changes }) => (
        <Table
          label="Changes"
          columns={COLUMNS}
          rows={changes.map(({ Field, Before, After }) =>
            changeText(
              isReversed ? { Field, Before: After, After: Before } : { Field, Before, After },
            ),
          )}
          keyOf={({ name }) => name}
          empty={<Empty title={title} />}
        />
      )}
    </Loaded>
  )
}
