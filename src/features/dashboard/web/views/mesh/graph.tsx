/** Draws the nodes and their links. It is laid out at its real size, so text never shrinks. */
import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import type { MeshLink } from '../../../../../api/nodes/survey-json.ts'
import { DENSE_LINKS, edgePath, edgesOf, placeLabels, type Edge, type EdgeLabel } from './edges.ts'
import { GraphNode } from './graph-node.tsx'
import { layOut, type Layout } from './layout.ts'
import { isLossy, linkKey, linkLabel, shorten } from './link-text.ts'
import { LinkLine } from './symbols.tsx'

/** With more links than this, the ordinary ones fade. */
const OPAQUE_LINKS_MAX = 10
const RELAY_NAME_LENGTH = 12
const STEPS: Readonly<Record<string, number>> = {
  ArrowRight: 1,
  ArrowDown: 1,
  ArrowLeft: -1,
  ArrowUp: -1,
}

interface GraphProps {
  readonly nodes: ReadonlyMap<string, NodeSummary>
  readonly links: readonly MeshLink[]
  /** Empty if no node is selected. */
  readonly selectedId: string
  readonly onSelect: (id: string) => void
}

export function Graph(props: GraphProps): JSX.Element {
  const container = useRef<HTMLDivElement>(null)
  const [width, setWidth] = useState(0)
  useLayoutEffect(() => {
    const measure = (): void => setWidth(container.current?.clientWidth ?? 0)
    const observer = new ResizeObserver(measure)
    if (container.current !== null) observer.observe(container.current)
    measure()
    return () => observer.disconnect()
  }, [])
  return (
    <div class="mesh-graph" ref={container}>
      {width > 0 && <Drawing {...props} width={width} />}
    </div>
  )
}

/** Whether the link ends at the node or is relayed by it. */
export function involves({ Nodes, Via }: MeshLink, id: string): boolean {
  return Nodes.includes(id) || Via === id
}

function Drawing(props: GraphProps & { readonly width: number }): JSX.Element {
  const { nodes, links, selectedId, onSelect, width } = props
  const layout = useMemo(() => layOut([...nodes.values()], width), [nodes, width])
  const edges = edgesOf(links, layout)
  const isShown = (link: MeshLink): boolean => selectedId === '' || involves(link, selectedId)
  const shown = edges.filter(({ link }) => isShown(link))
  const dimmed = edges.filter(({ link }) => !isShown(link))
  const involved = new Set(shown.flatMap(({ link }) => [...link.Nodes, link.Via]))
  const ids = [...layout.positions.keys()]
  const onKeyDown = (event: KeyboardEvent & { readonly currentTarget: Element }): void => {
    if (event.key === 'Escape') onSelect('')
    const step = STEPS[event.key]
    if (step === undefined) return
    event.preventDefault()
    const buttons = Array.from(event.currentTarget.querySelectorAll<SVGElement>('[role=button]'))
    const index = (buttons.indexOf(event.target as SVGElement) + step + ids.length) % ids.length
    buttons[index]?.focus()
    onSelect(ids[index] ?? '')
  }
  return (
    <svg
      class={`${shown.length > DENSE_LINKS ? 'dense' : ''} ${selectedId && 'has-selection'}`}
      style={{
        '--ordinary-opacity': Math.min(1, Math.sqrt(OPAQUE_LINKS_MAX / shown.length) + 0.03),
      }}
      width={width}
      height={layout.height}
      role="group"
      aria-label="Nodes and links. The arrow keys select a node, and Escape clears the selection."
      onKeyDown={onKeyDown}
    >
      <Links nodes={nodes} layout={layout} shown={shown} dimmed={dimmed} />
      {[...layout.positions].map(([id, position]) => {
        const node = nodes.get(id)
        return (
          node && (
            <GraphNode
              key={id}
              node={node}
              position={position}
              nameLength={layout.nameLength}
              isSelected={id === selectedId}
              isDimmed={selectedId !== '' && id !== selectedId && !involved.has(id)}
              isTabStop={id === (selectedId || ids[0])}
              onToggle={() => onSelect(id === selectedId ? '' : id)}
            />
          )
        )
      })}
    </svg>
  )
}

interface LinksProps extends Pick<GraphProps, 'nodes'> {
  readonly layout: Layout
  readonly shown: readonly Edge[]
  readonly dimmed: readonly Edge[]
}

/** Screen readers get the links from the table instead. */
function Links({ nodes, layout, shown, dimmed }: LinksProps): JSX.Element {
  const nameOf = (id: string): string => shorten(nodes.get(id)?.Name ?? id, RELAY_NAME_LENGTH)
  const labelOf = (link: MeshLink): string => {
    // A node that is down already explains its missing links.
    const isExplained =
      link.Way === 'none' && link.Nodes.some((id) => nodes.get(id)?.State === 'down')
    return isExplained && shown.length > OPAQUE_LINKS_MAX ? '' : linkLabel(link, nameOf)
  }
  return (
    <g aria-hidden="true">
      {lines(dimmed, 'dimmed')}
      {lines(shown, '')}
      {placeLabels(shown, layout, labelOf).map((label) => (
        <Label key={linkKey(label.link)} {...label} />
      ))}
    </g>
  )
}

function lines(edges: readonly Edge[], trait: string): readonly JSX.Element[] {
  return edges.map((edge) => (
    <LinkLine
      key={linkKey(edge.link)}
      path={edgePath(edge)}
      traits={`${traitsOf(edge.link)} ${trait}`}
    />
  ))
}

function Label({ link, text, x, y, width, height }: EdgeLabel): JSX.Element {
  return (
    <g class={`mesh-label ${traitsOf(link)}`}>
      <rect x={x - width / 2} y={y - height / 2} width={width} height={height} rx={height / 2} />
      <text x={x} y={y + 4} text-anchor="middle">
        {text}
      </text>
    </g>
  )
}

function traitsOf(link: MeshLink): string {
  const isMetered = link.IsMetered && link.Way !== 'none'
  return [link.Way, isMetered && 'metered', isLossy(link) && 'lossy'].filter(Boolean).join(' ')
}
