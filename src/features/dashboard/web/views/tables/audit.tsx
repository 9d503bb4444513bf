/** `/audit`: who changed what, newest first. */
import type { JSX } from 'preact'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { changeText, type AuditEventJson } from '../../../../../api/swarm/audit-text.ts'
import { TablePage, timeColumn, useListing, useManagerPath } from './table-page.tsx'
import { routePath } from '../../api/api.ts'

const EVENT_TYPES = ['service', 'node', 'network', 'secret', 'config']

const COLUMNS: readonly Column<AuditEventJson>[] = [
  timeColumn('Time', ({ Time }) => Time),
  { title: 'User', value: ({ User }) => User || '-' },
  { title: 'Node', value: ({ Node, NodeID }) => Node || NodeID },
  {
    title: 'Command',
    value: ({ Command }) => Command || '-',
    render: ({ Command }) => <code>{Command || '-'}</code>,
  },
  { title: 'Change', value: changeText },
]

export function Audit(): JSX.Element {
  const resource = useListing(useManagerPath(routePath('GET /skein/audit')), EVENT_TYPES)
  return (
    <TablePage
      title="Audit log"
      subtitle="Changes and policy refusals, newest first. Values may be secret and are left out."
      command="skein audit"
      managerOnly="The audit log"
      resource={resource}
    >
      {(events) => (
        <Table
          isMain
          label="Changes"
          columns={COLUMNS}
          rows={events.toReversed()}
          keyOf={({ Index }) => String(Index)}
          empty={<Empty title="No changes have been recorded" />}
        />
      )}
    </TablePage>
  )
}
