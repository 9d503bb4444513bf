/**
 * Places the nodes of the mesh, in CSS pixels. The positions depend only on the members and the
 * width, so the picture stays still while links, delays and the leader change.
 *
 * A small swarm is a full mesh and forms one ring. In a large one, workers link to the managers and
 * to their neighbours, so the managers are in the middle and neighbours are next to each other.
 */
import type { NodeSummary } from '../../../../../api/changes/change-json.ts'
import { byName } from '../../../../../base/wording.ts'

/** Up to this size, every node has a link to every other. */
const FULL_MESH_NODES_MAX = 8
/** A ring with more nodes has no space for horizontal names. */
const HORIZONTAL_NAMES_MAX = 20
/** Radial names are left out if their nodes are closer together than this. */
const NAME_SPACING_MIN = 11
/** A narrower picture is laid out for a phone. */
export const WIDE_MIN = 560

export interface Point {
  readonly x: number
  readonly y: number
}

export type Member = Pick<NodeSummary, 'ID' | 'Name' | 'Role' | 'Address' | 'Labels'>

export interface Position extends Point {
  readonly radius: number
  /** The direction away from the centre, in degrees clockwise from the right. */
  readonly angle: number
  /** Where the node's name goes. `radial` runs outwards, and `none` means that it does not fit. */
  readonly name: 'above' | 'below' | 'left' | 'right' | 'radial' | 'none'
}

export interface Layout {
  readonly width: number
  readonly height: number
  /** By node ID, clockwise, with the managers first. */
  readonly positions: ReadonlyMap<string, Position>
  /** The number of characters of a name that fit. */
  readonly nameLength: number
}

interface Ring {
  readonly centre: Point
  readonly radii: Point
  /** This many of the first nodes are centred on the top of the ring. */
  readonly atTop: number
}

export function layOut(members: readonly Member[], width: number): Layout {
  const managers = members.filter(({ Role }) => Role === 'manager').toSorted(byNodeName)
  const workers = members.filter(({ Role }) => Role === 'worker')
  return members.length <= FULL_MESH_NODES_MAX || workers.length < managers.length
    ? oneRing([...managers, ...workers.toSorted(byNodeName)], managers.length, width)
    : twoRings(managers, workers.toSorted(byLocality), width)
}

function oneRing(members: readonly Member[], managerCount: number, width: number): Layout {
  const { length: count } = members
  const isWide = width >= WIDE_MIN
  const margin = { x: isWide ? 150 : 50, y: 68 }
  const height = count <= 2 ? 120 : count <= 4 ? 400 : isWide ? 540 : 460
  const y = count <= 2 ? 0 : height / 2 - margin.y
  const x = count === 1 ? 0 : Math.min(width / 2 - margin.x, count === 2 ? 160 : 1.4 * y)
  const atTop = count === 2 ? 2 : count === 3 ? 1 : managerCount
  const ring = { centre: { x: width / 2, y: height / 2 }, radii: { x, y }, atTop }
  const positions = around(members, ring, (angle) => ({
    radius: isWide ? 21 : 17,
    name: count <= 2 ? 'below' : outside(angle, isWide),
  }))
  const bottoms = positions.map(
    ([, position]) => position.y + (position.name === 'below' ? margin.y : 40),
  )
  const nameLength = isWide ? 16 : 12
  return {
    width,
    height: Math.ceil(Math.max(0, ...bottoms)),
    positions: new Map(positions),
    nameLength,
  }
}

function twoRings(managers: readonly Member[], workers: readonly Member[], width: number): Layout {
  const isWide = width >= WIDE_MIN
  const size = Math.min(width, workers.length > 40 ? 800 : 620)
  const spacingAt = (radius: number): number => (2 * Math.PI * radius) / workers.length
  const isHorizontal = isWide && workers.length <= HORIZONTAL_NAMES_MAX
  const nameSpace = isHorizontal ? 62 : isWide ? 108 : 82
  const hasNames = spacingAt(size / 2 - nameSpace) >= NAME_SPACING_MIN
  const outer = size / 2 - (hasNames ? nameSpace : 12)
  const inner = managers.length === 1 ? 0 : outer * (managers.length > 3 || !isWide ? 0.45 : 0.34)
  const centre = { x: width / 2, y: size / 2 }
  const ring = (radius: number): Ring => ({ centre, radii: { x: radius, y: radius }, atTop: 1 })
  const positions = [
    ...around(managers, ring(inner), (angle) => ({
      radius: isWide ? 20 : 13,
      name: isWide || !hasNames ? outside(angle, false) : 'none',
    })),
    ...around(workers, ring(outer), (angle) => ({
      radius: Math.min(isWide ? 15 : 11, 0.34 * spacingAt(outer)),
      name: isHorizontal ? outside(angle, width >= size + 140) : hasNames ? 'radial' : 'none',
    })),
  ]
  return { width, height: size, positions: new Map(positions), nameLength: isWide ? 14 : 11 }
}

function around(
  members: readonly Member[],
  { centre, radii, atTop }: Ring,
  style: (angle: number) => Pick<Position, 'radius' | 'name'>,
): readonly (readonly [string, Position])[] {
  return members.map(({ ID }, index) => {
    const angle = (630 + ((index - (atTop - 1) / 2) * 360) / members.length) % 360
    const { x, y } = direction(angle)
    return [ID, { x: centre.x + radii.x * x, y: centre.y + radii.y * y, angle, ...style(angle) }]
  })
}

function outside(angle: number, hasSpaceAtSides: boolean): Position['name'] {
  const { x, y } = direction(angle)
  if (hasSpaceAtSides && Math.abs(x) > 0.5) return x > 0 ? 'right' : 'left'
  return y < -0.01 ? 'above' : 'below'
}

export function direction(angle: number): Point {
  const radians = (angle * Math.PI) / 180
  return { x: Math.cos(radians), y: Math.sin(radians) }
}

function byNodeName(a: Member, b: Member): number {
  return byName(a.Name, b.Name) || byName(a.ID, b.ID)
}

/** The order in which workers choose their neighbours (`mesh/topology/ring.ts`). */
function byLocality(a: Member, b: Member): number {
  const locality = ({ Labels, Address }: Member): string =>
    `${Labels['skein.site'] ?? ''} ${Address}`
  return byName(locality(a), locality(b)) || byName(a.ID, b.ID)
}
