/** Tests the geometry and the wording of the mesh graph. */
import test from 'ava'
import type { MeshLink } from '../../../../../api/nodes/survey-json.ts'
import { edgesOf, overlaps, placeLabels } from './edges.ts'
import { layOut, type Member } from './layout.ts'
import { linkLabel, linksSummary, shorten } from './link-text.ts'

const WIDTHS = [317, 700, 1054]

function swarm(size: number, managers = Math.min(size, 3)): readonly Member[] {
  return Array.from({ length: size }, (_, index) => ({
    ID: `n${index}`,
    Name: `node${index}`,
    Role: index < managers ? 'manager' : 'worker',
    Address: `10.0.0.${index}`,
    Labels: {},
  }))
}

function link(a: number, b: number, rest: Partial<MeshLink> = {}): MeshLink {
  return {
    Nodes: [`n${a}`, `n${b}`],
    Way: 'direct',
    IsMetered: false,
    DelayMs: 2,
    AgeMs: 0,
    ...rest,
  }
}

function fullMesh(size: number): readonly MeshLink[] {
  const indexes = [...Array.from({ length: size }).keys()]
  return indexes.flatMap((a) => indexes.slice(a + 1).map((b) => link(a, b)))
}

test('nodes stay inside the picture and never overlap', (t) => {
  const cases = [1, 2, 3, 4, 8, 9, 13, 30, 100, 300].flatMap((size) =>
    [1, 3, 7].flatMap((managers) => WIDTHS.map((width) => [size, managers, width] as const)),
  )
  const faulty = cases.filter(([size, managers, width]) => {
    const { positions, height } = layOut(swarm(size, managers), width)
    const all = [...positions.values()]
    const isValid = all.every((a, index) => {
      const isInside = Math.min(a.x, a.y, width - a.x, height - a.y) >= a.radius
      const later = all.slice(index + 1)
      return isInside && later.every((b) => Math.hypot(a.x - b.x, a.y - b.y) >= a.radius + b.radius)
    })
    return !isValid || all.length !== size
  })
  t.deepEqual(faulty, [])
})

test('the layout does not depend on the order in which nodes arrive', (t) => {
  for (const members of [swarm(5), swarm(40)]) {
    t.deepEqual(
      [...layOut(members.toReversed(), 700).positions],
      [...layOut(members, 700).positions],
    )
  }
})

test('in a large swarm, the workers of a site are next to each other', (t) => {
  const members = swarm(12, 1).map((member, index) => {
    return { ...member, Labels: { 'skein.site': index % 2 === 0 ? 'north' : 'south' } }
  })
  t.is(
    [...layOut(members, 700).positions.keys()].join(' '),
    'n0 n2 n4 n6 n8 n10 n1 n3 n5 n7 n9 n11',
  )
})

test('every link of a small swarm has a label, and no label covers another', (t) => {
  const layout = layOut(swarm(5), 1054)
  const labels = placeLabels(edgesOf(fullMesh(5), layout), layout, () => '12 ms · metered')
  t.is(labels.length, 10)
  t.false(labels.some((a) => labels.some((b) => a !== b && overlaps(a, b))))
})

test('among many links, only the unusual ones have a label', (t) => {
  const layout = layOut(swarm(8), 1054)
  const Loss = { SentPackets: 500, RepeatedPackets: 20, PeriodMs: 1 }
  const links = [
    link(0, 1, { Way: 'relayed', Via: 'n2' }),
    link(0, 2, { Loss, IsMetered: true }),
    link(0, 3, { Way: 'none' }),
    link(0, 4, { Loss: { ...Loss, SentPackets: 40 } }),
    ...fullMesh(8).slice(4),
  ]
  const labels = placeLabels(edgesOf(links, layout), layout, (each) => linkLabel(each, String))
  t.deepEqual(
    labels.map(({ text }) => text),
    ['no link', '2.0 ms · 4% loss · metered', 'via n2 · 2.0 ms'],
  )
  t.is(linksSummary(links), '28 links: 26 direct, 1 relayed, 1 missing; 1 metered, 1 lossy')
})

test('a link to a node that has been removed is not drawn', (t) => {
  t.is(edgesOf(fullMesh(3), layOut(swarm(2), 700)).length, 1)
})

test('a long name keeps its beginning and its end', (t) => {
  t.is(shorten('warehouse-gateway-017', 12), 'warehou…-017')
  t.is(shorten('till-1', 12), 'till-1')
})
