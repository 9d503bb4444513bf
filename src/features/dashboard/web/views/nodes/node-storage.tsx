/** A node's disk space, its image transfers and its images. */
import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import type { NodeStorage } from '../../../../../api/nodes/survey-json.ts'
import { nameList } from '../../../../../base/wording.ts'
import { sizeText } from '../../../../../formats/size-text.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Card, Progress } from '../../components/layout.tsx'
import { Loaded, Notice, OnManager } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { ShortDigest, imageName } from '../images/image-text.tsx'
import { routePath } from '../../api/api.ts'

const REFRESH_MS = 2_000

const IMAGE_COLUMNS: readonly Column<NodeStorage['Images'][number]>[] = [
  { title: 'Image', value: imageName },
  { title: 'Digest', render: ({ Digest }) => <ShortDigest digest={Digest} /> },
  { title: 'Size', render: ({ SizeBytes }) => sizeText(SizeBytes), isNumeric: true },
]

export function Storage({ node }: { readonly node: NodeSummary }): JSX.Element {
  const { source } = useSwarm()
  const canAsk = source.IsManager || node.ID === source.NodeID
  const path = routePath('GET /skein/nodes/{id}/storage', { parameters: { id: node.ID } })
  const resource = useResource(canAsk ? path : undefined, { refreshMs: REFRESH_MS })
  const { data, timeMs = 0 } = resource
  // The last reading stays on screen while the node is unreachable: its disk may be the cause.
  const last = useRef<{ readonly storage: NodeStorage; readonly timeMs: number }>(undefined)
  if (data?.Storage) last.current = { storage: data.Storage, timeMs: timeMs - data.Storage.AgeMs }
  const reading = canAsk ? last.current : undefined
  const age = reading && (
    <span>
      Measured <Ago time={reading.timeMs} />
    </span>
  )
  return (
    <Card title="Disk and images" aside={age}>
      {canAsk ? (
        <Loaded resource={resource}>
          {({ Warnings }) => (
            <>
              {Warnings.map((warning) => (
                <Notice tone="warning">
                  <p class="sentence">{warning}</p>
                </Notice>
              ))}
              {reading && <Contents storage={reading.storage} isLow={node.IsLowOnDisk} />}
            </>
          )}
        </Loaded>
      ) : (
        <OnManager what="Another node’s disk" />
      )}
    </Card>
  )
}

interface ContentsProps {
  readonly storage: NodeStorage
  readonly isLow: boolean
}

function Contents({ storage, isLow }: ContentsProps): JSX.Element {
  const { DiskUsedBytes: used, DiskSizeBytes: size, Transfers: transfers } = storage
  return (
    <>
      <div class={`node-meter ${isLow ? 'warning' : ''}`}>
        <strong>Disk space</strong>
        <span class="muted">
          {sizeText(used)} of {sizeText(size)} used, {sizeText(Math.max(0, size - used))} free
        </span>
        <Progress label="Disk space used" value={used} max={size} />
      </div>
      <h3>Transfers</h3>
      {transfers.length === 0 && <p class="muted">The node is not fetching any images.</p>}
      {transfers.map((transfer) => (
        <Transfer key={transfer.Image} {...transfer} />
      ))}
      <h3>Images</h3>
      <Table
        label="Images"
        columns={IMAGE_COLUMNS}
        rows={storage.Images}
        keyOf={({ Digest }) => Digest}
        empty={<p class="muted">The node has no images.</p>}
      />
    </>
  )
}

function Transfer({
  Image,
  DoneBytes,
  TotalBytes,
  Sources,
}: NodeStorage['Transfers'][number]): JSX.Element {
  const name = Image.replace(/@.*$/, '')
  const from = Sources.length === 0 ? '' : ` from ${nameList(Sources)}`
  return (
    <div class="node-meter busy">
      <span>{name}</span>
      <span class="muted">
        {TotalBytes === 0
          ? 'Looking for the image'
          : `${sizeText(DoneBytes)} of ${sizeText(TotalBytes)}${from}`}
      </span>
      <Progress label={`Transfer of ${name}`} value={DoneBytes} max={TotalBytes} />
    </div>
  )
}
