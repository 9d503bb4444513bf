/** Shows nodes as columns and tasks as tiles. A large swarm gets one small mark for each task. */
import { Component, type JSX } from 'preact'
import { useRef, useState } from 'preact/hooks'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { Badge } from '../../components/badge.tsx'
import { Icon } from '../../components/icon.tsx'
import { Card } from '../../components/layout.tsx'
import { Empty } from '../../components/notices.tsx'
import { SiteHeading } from '../../components/site-heading.tsx'
import { useSwarm } from '../../dashboard-context.ts'
import { Link, followLink, hrefOf, pathOf, useQuery } from '../../router.tsx'
import { groupBySite } from '../../swarm/sites.ts'
import { nodeLabel, roleText, slotKey } from '../../swarm/states.ts'
import { boardColumns, isSameColumn, type BoardColumn, type Tile } from './board-model.ts'
import { useTileAnimation } from './tile-animation.ts'

/** Beyond either limit, the board is compact unless the user chooses otherwise. */
const DETAILED_COLUMNS_MAX = 12
const DETAILED_TILES_MAX = 24

const SITES_AT_FIRST = 12

export function Board(): JSX.Element {
  const swarm = useSwarm()
  const [filter, setFilter] = useQuery('filter')
  const [layout, setLayout] = useQuery('layout')
  const columns = boardColumns(swarm, filter)
  const isLarge =
    columns.filter(({ node }) => node).length > DETAILED_COLUMNS_MAX ||
    columns.some(({ tiles }) => tiles.length > DETAILED_TILES_MAX)
  const isCompact = layout === '' ? isLarge : layout === 'compact'
  const board = useRef<HTMLDivElement>(null)
  useTileAnimation(board, { isEnabled: !isCompact && !isLarge })
  const renderColumn = (column: BoardColumn): JSX.Element => (
    <Column
      key={column.node?.ID}
      column={column}
      isCompact={isCompact}
      isInSite={swarm.status.Sites !== undefined}
    />
  )
  const controls = (
    <>
      <input
        type="search"
        aria-label="Filter nodes and tasks"
        placeholder="Filter"
        value={filter}
        onInput={(event) => setFilter(event.currentTarget.value)}
      />
      <button
        type="button"
        aria-pressed={isCompact}
        onClick={() => setLayout(isCompact ? 'detailed' : 'compact')}
      >
        Compact
      </button>
    </>
  )
  return (
    <Card title="Nodes and tasks" aside={controls}>
      <div ref={board} class={isCompact ? 'board compact' : 'board'}>
        <NodeColumns columns={columns.filter(({ node }) => node)} render={renderColumn} />
        {columns.filter(({ node }) => !node).map(renderColumn)}
      </div>
      {columns.length === 0 && <Empty title="Nothing matches the filter" />}
      {isCompact && <Legend />}
      {swarm.services.size === 0 && (
        <Empty title="There are no services yet" command="skein stack deploy -c stack.yml NAME">
          <Link href="/stacks">Deploy a stack</Link> from the dashboard or from the command line.
        </Empty>
      )}
    </Card>
  )
}

interface NodeColumnsProps {
  readonly columns: readonly BoardColumn[]
  readonly render: (column: BoardColumn) => JSX.Element
}

function NodeColumns({ columns, render }: NodeColumnsProps): JSX.Element {
  const swarm = useSwarm()
  const [isExpanded, setIsExpanded] = useState(false)
  if (swarm.status.Sites === undefined) return <div class="board-nodes">{columns.map(render)}</div>
  const groups = groupBySite(swarm, columns, ({ node, tiles }) => {
    const hasTrouble = tiles.some(({ tone }) => tone === 'bad' || tone === 'warning')
    return { node, isFine: node?.State === 'ready' && !hasTrouble }
  })
  return (
    <>
      {groups.length > SITES_AT_FIRST && (
        <button type="button" aria-expanded={isExpanded} onClick={() => setIsExpanded(!isExpanded)}>
          {isExpanded
            ? 'Show fewer sites'
            : `Show all sites (${groups.length - SITES_AT_FIRST} more)`}
        </button>
      )}
      <div class="board-sites">
        {groups.slice(0, isExpanded ? undefined : SITES_AT_FIRST).map((group) => (
          <div key={group.name} class="board-site" data-site={group.name}>
            <h3>
              <SiteHeading group={group} hasLink />
            </h3>
            <div class="board-nodes">{group.members.map(render)}</div>
          </div>
        ))}
      </div>
    </>
  )
}

interface ColumnProps {
  readonly column: BoardColumn
  readonly isCompact: boolean
  readonly isInSite: boolean
}

/** A class, so that a change to one task renders only its own column. */
class Column extends Component<ColumnProps> {
  override shouldComponentUpdate({ column, isCompact, isInSite }: ColumnProps): boolean {
    return (
      isCompact !== this.props.isCompact ||
      isInSite !== this.props.isInSite ||
      !isSameColumn(column, this.props.column)
    )
  }

  override render({ column: { node, tiles }, isCompact, isInSite }: ColumnProps): JSX.Element {
    return (
      <div class={`board-column ${node ? nodeLabel(node).tone : 'warning'}`} data-node={node?.Name}>
        <ColumnHeader node={node} isCompact={isCompact} isInSite={isInSite} />
        {isCompact ? (
          <div class="marks" aria-hidden="true">
            {tiles.map(mark)}
          </div>
        ) : (
          tiles.length > 0 && <ul class="tiles">{tiles.map(tileItem)}</ul>
        )}
        {(isCompact || tiles.length === 0) && <p class="muted">{tally(tiles)}</p>}
      </div>
    )
  }
}

interface ColumnHeaderProps extends Omit<ColumnProps, 'column'> {
  readonly node: NodeSummary | undefined
}

function ColumnHeader({ node, isCompact, isInSite }: ColumnHeaderProps): JSX.Element {
  if (node === undefined) return <h3>Waiting for a node</h3>
  const label = nodeLabel(node)
  return (
    <div class="board-node">
      <h3 aria-level={isInSite ? 4 : undefined}>
        <Link href={pathOf('nodes', node.ID)}>{node.Name}</Link>
      </h3>
      {(!isCompact || node.Role === 'manager') && (
        <span class="muted">
          {node.IsLeader && <Icon name="leader" />}
          {roleText(node)}
        </span>
      )}
      {(!isCompact || label.tone !== 'good') && <Badge {...label} />}
    </div>
  )
}

function tileItem({ task, name, tone, text }: Tile): JSX.Element {
  return (
    <li key={task.ID} data-task={task.ID} data-state={task.State} data-slot={slotKey(task)}>
      <Link class={`tile ${tone}`} href={pathOf('tasks', task.ID)} title={task.Err}>
        <Icon name={tone} />
        <span>{name}</span>
        <span class={tone === 'good' ? 'visually-hidden' : 'tile-state'}>{text}</span>
      </Link>
    </li>
  )
}

/** Marks are shortcuts for the mouse. Keyboard users reach the same tasks through the node. */
function mark({ task, name, tone, text }: Tile): JSX.Element {
  return (
    <a
      key={task.ID}
      class={`mark ${tone}`}
      href={hrefOf(pathOf('tasks', task.ID))}
      tabIndex={-1}
      title={`${name}: ${text}`}
      data-task={task.ID}
      data-state={task.State}
      onClick={followLink}
    />
  )
}

function tally(tiles: readonly Tile[]): string {
  const groups = [...Map.groupBy(tiles, ({ text }) => text)]
  return groups.map(([text, { length }]) => `${length} ${text}`).join(', ') || 'No tasks'
}

const LEGEND = {
  good: 'running',
  busy: 'starting or stopping',
  warning: 'stuck or unknown',
  bad: 'failing',
}

function Legend(): JSX.Element {
  return (
    <ul class="mark-legend row muted" aria-hidden="true">
      {Object.entries(LEGEND).map(([tone, text]) => (
        <li class="row">
          <span class={`mark ${tone}`} />
          {text}
        </li>
      ))}
    </ul>
  )
}
