/** Computes the curves of the links, and finds room on them for labels. */
import type { MeshLink } from '../../../../../api/nodes/survey-json.ts'
import { WIDE_MIN, type Layout, type Point } from './layout.ts'
import { concern } from './link-text.ts'

/** With more links than this, only the unusual ones get a label. */
const LABELS_MAX = 12
/** With more links than this, they are drawn thinner and have fewer labels. */
export const DENSE_LINKS = 40
/** The fractions of a curve's length at which a label is tried, in this order. */
const LABEL_POSITIONS = [0.5, 0.4, 0.6, 0.3, 0.7, 0.22, 0.78]
const LABEL_HEIGHT = 20
const CHARACTER_WIDTH = 6
/** How far the curve of a relayed link is pulled towards its relay. */
const RELAY_PULL = 0.3

/** A quadratic Bézier curve. */
export interface Edge {
  readonly link: MeshLink
  readonly from: Point
  readonly control: Point
  readonly to: Point
}

interface Box extends Point {
  readonly width: number
  readonly height: number
}

/** `x` and `y` are the label's centre. */
export interface EdgeLabel extends Box {
  readonly link: MeshLink
  readonly text: string
}

/** Returns the edges in painting order. Links to nodes that have left the swarm are dropped. */
export function edgesOf(links: readonly MeshLink[], { positions }: Layout): readonly Edge[] {
  return links
    .toSorted((a, b) => concern(a) - concern(b))
    .flatMap((link) => {
      const [from, to] = link.Nodes.map((id) => positions.get(id))
      if (from === undefined || to === undefined) return []
      const middle = between(from, to, 0.5)
      const relay = positions.get(link.Via ?? '') ?? middle
      return [{ link, from, to, control: between(middle, relay, RELAY_PULL) }]
    })
}

export function edgePath({ from, control, to }: Edge): string {
  const [start, bend, end] = [from, control, to].map(
    ({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`,
  )
  return `M${start}Q${bend} ${end}`
}

/** Labels the most unusual links first. A label that would cover anything else is left out. */
export function placeLabels(
  edges: readonly Edge[],
  layout: Layout,
  textOf: (link: MeshLink) => string,
): readonly EdgeLabel[] {
  const isCrowded = edges.length > DENSE_LINKS || layout.width < WIDE_MIN
  // In a crowded picture, the line style has to be enough for a link that is only metered.
  const concernMin = edges.length <= LABELS_MAX ? 0 : isCrowded ? 2 : 1
  const wanted = edges.filter(({ link }) => concern(link) >= concernMin)
  const taken = nodeBoxes(layout)
  const labels: EdgeLabel[] = []
  for (const edge of wanted.toReversed()) {
    const { link, from, control, to } = edge
    const text = textOf(link)
    if (text === '') continue
    const size = { width: text.length * CHARACTER_WIDTH + 14, height: LABEL_HEIGHT }
    const free = LABEL_POSITIONS.map((t) => {
      const { x, y } = between(between(from, control, t), between(control, to, t), t)
      return { x: Math.min(Math.max(x, size.width / 2), layout.width - size.width / 2), y, ...size }
    }).filter((candidate) => !taken.some((other) => overlaps(candidate, other)))
    // At a crossing, a label could belong to either link.
    const isClear = (point: Point): boolean =>
      wanted.every((other) => other === edge || distance(point, other) > LABEL_HEIGHT)
    const box = free.find(isClear) ?? free[0]
    if (box === undefined) continue
    taken.push(box)
    if (labels.push({ ...box, link, text }) === LABELS_MAX) break
  }
  return labels
}

/** Returns the distance from a point to the straight line between an edge's ends. */
function distance(point: Point, { from, to }: Edge): number {
  const [dx, dy] = [to.x - from.x, to.y - from.y]
  const fraction = ((point.x - from.x) * dx + (point.y - from.y) * dy) / (dx * dx + dy * dy)
  const nearest = between(from, to, Math.min(1, Math.max(0, fraction)))
  return Math.hypot(point.x - nearest.x, point.y - nearest.y)
}

/** Returns the boxes of the nodes, and of the names that may be inside a ring. */
function nodeBoxes({ positions, nameLength }: Layout): Box[] {
  return [...positions.values()].flatMap(({ x, y, radius, name }) => {
    const node = { x, y, width: 2 * radius, height: 2 * radius }
    if (name !== 'above' && name !== 'below') return [node]
    const offset = (name === 'above' ? -1 : 1) * (radius + 20)
    return [node, { x, y: y + offset, width: nameLength * CHARACTER_WIDTH, height: 30 }]
  })
}

export function overlaps(a: Box, b: Box): boolean {
  const gap = 3
  return (
    Math.abs(a.x - b.x) < (a.width + b.width) / 2 + gap &&
    Math.abs(a.y - b.y) < (a.height + b.height) / 2 + gap
  )
}

function between(a: Point, b: Point, fraction: number): Point {
  return { x: a.x + (b.x - a.x) * fraction, y: a.y + (b.y - a.y) * fraction }
}
