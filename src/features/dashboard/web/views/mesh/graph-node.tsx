/** One node of the graph, as a toggle button with its name next to it. */
import type { JSX } from 'preact'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { nodeLabel, roleText } from '../../swarm/states.ts'
import { direction, type Position } from './layout.ts'
import { shorten } from './link-text.ts'
import { NodeSymbol } from './symbols.tsx'

/** A node that is down or selected must be easy to find, even on a crowded ring. */
const PROMINENT_RADIUS_MIN = 7

interface GraphNodeProps {
  readonly node: NodeSummary
  readonly position: Position
  readonly nameLength: number
  readonly isSelected: boolean
  readonly isDimmed: boolean
  /** Only one node is in the tab order. The arrow keys reach the others. */
  readonly isTabStop: boolean
  readonly onToggle: () => void
}

export function GraphNode(props: GraphNodeProps): JSX.Element {
  const { node, position, isSelected, onToggle } = props
  const state = nodeLabel(node)
  const caption = state.tone === 'good' ? roleText(node) : `${roleText(node)}, ${state.text}`
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== 'Enter' && event.key !== ' ') return
    event.preventDefault()
    onToggle()
  }
  const isDown = node.State === 'down'
  const radius = Math.max(position.radius, isDown || isSelected ? PROMINENT_RADIUS_MIN : 0)
  const description = `${node.Name}, ${caption}`
  return (
    <g
      class={`mesh-node ${state.tone} ${props.isDimmed ? 'dimmed' : ''}`}
      transform={`translate(${position.x.toFixed(1)} ${position.y.toFixed(1)})`}
      onClick={onToggle}
    >
      <g
        role="button"
        tabindex={props.isTabStop ? 0 : -1}
        aria-label={description}
        aria-pressed={isSelected}
        onKeyDown={onKeyDown}
      >
        <title>{description}</title>
        <circle class="halo" r={radius * 1.25 + 3} />
        <NodeSymbol kind={node.IsLeader ? 'leader' : node.Role} isDown={isDown} radius={radius} />
      </g>
      <g aria-hidden="true">
        <NodeName
          position={position}
          name={shorten(node.Name, props.nameLength)}
          caption={caption}
        />
      </g>
    </g>
  )
}

interface NodeNameProps {
  readonly position: Position
  readonly name: string
  readonly caption: string
}

function NodeName({ position, name, caption }: NodeNameProps): JSX.Element | null {
  const gap = position.radius + 9
  if (position.name === 'none') return null
  if (position.name === 'radial') {
    const isLeft = direction(position.angle).x < 0
    return (
      <text
        class="radial"
        transform={`rotate(${position.angle + (isLeft ? 180 : 0)})`}
        x={isLeft ? 2 - gap : gap - 2}
        y="4"
        text-anchor={isLeft ? 'end' : 'start'}
      >
        {name}
      </text>
    )
  }
  const anchors = {
    above: [0, -gap - 15, 'middle'],
    below: [0, gap + 10, 'middle'],
    left: [-gap - 2, -2, 'end'],
    right: [gap + 2, -2, 'start'],
  } as const
  const [x, y, anchor] = anchors[position.name]
  return (
    <g text-anchor={anchor}>
      <text x={x} y={y}>
        {name}
      </text>
      <text class="caption" x={x} y={y + 14}>
        {caption}
      </text>
    </g>
  )
}
