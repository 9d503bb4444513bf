/** The standbys of a service. */
import type { JSX } from 'preact'
import type { StandbyJson } from '../../../../../api/standbys/standby-json.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Card } from '../../components/layout.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import type { Tone } from '../../swarm/states.ts'
import { NodeLink } from './task-tables.tsx'

const TONES: Partial<Record<StandbyJson['State'], Tone>> = { ready: 'good', 'taking over': 'busy' }

const COLUMNS: readonly Column<StandbyJson>[] = [
  { title: 'Task', value: ({ Name }) => Name },
  {
    title: 'State',
    render: ({ State }) => <Badge tone={TONES[State] ?? 'warning'} text={State} />,
  },
  { title: 'Node', render: ({ NodeID }) => <NodeLink id={NodeID} /> },
  {
    title: 'Last known copy',
    render: ({ DataTakenAt: time }) => (time ? <Ago time={time} /> : 'none'),
  },
  { title: 'Details', value: ({ Reason }) => Reason },
]

export function Standbys({ serviceId }: { readonly serviceId: string }): JSX.Element | null {
  const rows = (useSwarm().status.Standbys ?? []).filter(({ ServiceID }) => ServiceID === serviceId)
  if (rows.length === 0) return null
  return (
    <Card title="Standbys">
      <Table label="Standbys" columns={COLUMNS} rows={rows} keyOf={({ Name }) => Name} empty="" />
    </Card>
  )
}
