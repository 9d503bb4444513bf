/** The CPU, memory and disk use of all nodes, as columns of their table. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import type { StatsFrame, StatsRow } from '../../../../../api/stats/current-stats.ts'
import { pluralise } from '../../../../../base/wording.ts'
import { memoryText, sizeText } from '../../../../../formats/size-text.ts'
import { messageOf, routePath } from '../../api/api.ts'
import { useResource, type Resource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Progress } from '../../components/layout.tsx'
import { Notice } from '../../components/notices.tsx'
import type { Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { useQuery } from '../../router.tsx'
import { isOverMeteredLink } from './node-facts.ts'

const REFRESH_MS = 10_000
const HIGH_PERCENT = 90

interface Usage extends Resource<StatsFrame> {
  /** The nodes that are not measured, because that would use a metered link. */
  readonly skipped: readonly NodeSummary[]
}

interface Gauge {
  readonly title: string
  /** Returns the amount in use and the capacity. */
  readonly read: (row: StatsRow) => readonly [number | undefined, number | undefined]
  readonly capacityText: (capacity: number) => string
}

const GAUGES: readonly Gauge[] = [
  {
    title: 'CPU',
    read: ({ CPUPercent, CPUs }) => [CPUPercent / 100, CPUs],
    capacityText: (count) => pluralise(count, 'CPU'),
  },
  {
    title: 'Memory',
    read: (row) => [row.MemoryBytes, row.MemoryLimitBytes],
    capacityText: memoryText,
  },
  { title: 'Disk', read: (row) => [row.DiskUsedBytes, row.DiskSizeBytes], capacityText: sizeText },
]

export function useNodeUsage(): Usage {
  const swarm = useSwarm()
  const [metered] = useQuery('metered')
  const nodes = [...swarm.nodes.values()]
  const skipped = metered === '1' ? [] : nodes.filter((node) => isOverMeteredLink(node, swarm))
  const node =
    skipped.length === 0
      ? []
      : nodes.filter((other) => !skipped.includes(other)).map(({ ID }) => ID)
  const path = routePath('GET /skein/stats', { query: { by: 'node', node } })
  return {
    ...useResource(nodes.length === 0 ? undefined : path, { refreshMs: REFRESH_MS }),
    skipped,
  }
}

export function usageColumns({ data, error, skipped }: Usage): Column<NodeSummary>[] {
  const rows = new Map(data?.Rows.map((row) => [row.ID, row]))
  const absence = (node: NodeSummary): string => {
    if (skipped.includes(node)) return 'metered'
    return data === undefined && error === undefined ? 'measuring…' : 'unknown'
  }
  return GAUGES.map(({ title, read, capacityText }) => {
    const measure = ({ ID }: NodeSummary) => {
      const row = rows.get(ID)
      const [used, capacity] = row === undefined ? [] : read(row)
      if (used === undefined || !capacity) return undefined
      return { percent: Math.min(100, Math.round((100 * used) / capacity)), capacity }
    }
    return {
      title,
      value: (node) => measure(node)?.percent ?? -1,
      render(node) {
        const { percent, capacity } = measure(node) ?? {}
        if (percent === undefined || capacity === undefined)
          return <span class="muted">{absence(node)}</span>
        return (
          <div class={percent >= HIGH_PERCENT ? 'node-gauge warning' : 'node-gauge'}>
            <span>
              {percent}% <span class="muted">of {capacityText(capacity)}</span>
            </span>
            <Progress label={`${title} use of ${node.Name}`} value={percent} max={100} />
          </div>
        )
      },
    }
  })
}

/** Says how old the figures are, and why some are missing. */
export function UsageStatus({ usage }: { readonly usage: Usage }): JSX.Element {
  const { data, error, timeMs, skipped } = usage
  const [, setMetered] = useQuery('metered')
  const warnings = error === undefined ? (data?.Warnings ?? []) : [messageOf(error)]
  return (
    <>
      <div class="row muted">
        {timeMs !== undefined && (
          <span>
            Usage was measured <Ago time={timeMs} />.
          </span>
        )}
        {skipped.length > 0 && (
          <button type="button" onClick={() => setMetered('1')}>
            Also measure over metered links
          </button>
        )}
      </div>
      {warnings.length > 0 && (
        <Notice tone="warning">
          {warnings.map((warning) => (
            <p key={warning} class="sentence">
              {warning}
            </p>
          ))}
        </Notice>
      )}
    </>
  )
}
