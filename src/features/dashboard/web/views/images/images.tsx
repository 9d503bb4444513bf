/** `/images`: the images that this node knows of, with their services and copies. */
import type { ComponentChildren, JSX } from 'preact'
import { withIncluded } from '../../../../../api/problems/problem.ts'
import type { CatalogueImage } from '../../../../../api/images/catalogue-json.ts'
import { sizeText } from '../../../../../formats/size-text.ts'
import { useResource } from '../../api/use-resource.ts'
import { Ago } from '../../components/ago.tsx'
import { Badge } from '../../components/badge.tsx'
import { Page } from '../../components/layout.tsx'
import { Empty, Loaded } from '../../components/notices.tsx'
import { ProblemList } from '../../components/problem-list.tsx'
import { Table, type Column } from '../../components/table.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, pathOf } from '../../router.tsx'
import { NodeLink } from '../nodes/node-link.tsx'
import { ShortDigest, imageName } from './image-text.tsx'
import { routePath } from '../../api/api.ts'

const REFRESH_MS = 5_000
/** A longer list of nodes or services is collapsed. */
const NAMES_SHOWN_MAX = 6

const COPY_LABELS = {
  present: undefined,
  wanted: { tone: 'busy', text: 'fetching' },
  full: { tone: 'warning', text: 'no disk space' },
} as const

const COLUMNS: readonly Column<CatalogueImage>[] = [
  { title: 'Image', value: imageName },
  {
    title: 'Digest',
    value: ({ Digest }) => Digest,
    render: ({ Digest }) => Digest !== '' && <ShortDigest digest={Digest} />,
  },
  {
    title: 'Size',
    value: ({ SizeBytes = -1 }) => SizeBytes,
    render: ({ SizeBytes: size }) =>
      size === undefined ? <span class="muted">unknown</span> : sizeText(size),
    isNumeric: true,
  },
  {
    title: 'Services',
    value: ({ Services }) => Services.map(({ Name }) => Name).join(' '),
    render: ({ Services }) => (
      <Names
        noun="services"
        items={Services.map(({ Name }) => (
          <Link href={pathOf('services', Name)}>{Name}</Link>
        ))}
      />
    ),
  },
  {
    title: 'Nodes',
    value: ({ Copies }) => Copies.map(({ Hostname }) => Hostname).join(' '),
    render: ({ Copies }) => (
      <Names
        noun="nodes"
        items={Copies.map((copy) => (
          <Copy {...copy} />
        ))}
      />
    ),
  },
]

export function Images(): JSX.Element {
  const { source, status } = useSwarm()
  const resource = useResource(routePath('GET /skein/images'), { refreshMs: REFRESH_MS })
  const subtitle = resource.timeMs && (
    <>
      What {source.Name} knew <Ago time={resource.timeMs} />. Sizes are known only for the images
      that it has.
    </>
  )
  return (
    <Page title="Images" subtitle={subtitle}>
      <ProblemList
        problems={withIncluded(status.Problems).filter(({ Kind }) => Kind === 'last-image-copy')}
      />
      <Loaded resource={resource}>
        {(images) => (
          <Table
            label="Images"
            columns={COLUMNS}
            rows={images}
            keyOf={(image) => image.Digest || imageName(image)}
            empty={<Empty title="No images yet" command="skein image load --input FILE" />}
            isMain
          />
        )}
      </Loaded>
    </Page>
  )
}

function Copy({
  NodeID,
  NodeState,
  State,
  Message,
}: CatalogueImage['Copies'][number]): JSX.Element {
  const isUp = NodeState === 'ready'
  const label = isUp ? COPY_LABELS[State] : ({ tone: 'bad', text: NodeState } as const)
  return (
    <span>
      <NodeLink id={NodeID} />
      {label && [' ', <Badge {...label} />]}
      {isUp && State === 'wanted' && Message !== '' && <span class="muted"> {Message}</span>}
    </span>
  )
}

interface NamesProps {
  /** A plural noun. */
  readonly noun: string
  readonly items: readonly ComponentChildren[]
}

function Names({ noun, items }: NamesProps): JSX.Element {
  if (items.length === 0) return <span class="muted">none</span>
  const list = <>{items.map((item, index) => [index > 0 && ', ', item])}</>
  if (items.length <= NAMES_SHOWN_MAX) return list
  return (
    <details>
      <summary>
        {items.length} {noun}
      </summary>
      {list}
    </details>
  )
}
