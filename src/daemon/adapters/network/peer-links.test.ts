/* The load balancer's view of real meshes whose wires are cut and mended. */
import test from 'ava'
import { until } from '../../../base/testing/until.ts'
import { FaultyLinks } from '../../../mesh/testing/faulty-links.ts'
import { MeshPeerLinks } from './peer-links.ts'

test('a node’s link is direct, relayed, or none, and each change is told', async (t) => {
  await using net = await FaultyLinks.make(3)
  const links = new MeshPeerLinks(net.mesh(0))
  const [b, c] = [net.id(1), net.id(2)]
  const seen: string[] = []
  const undo = links.onChange(() => {
    const now = links.linkTo(c)
    if (seen.at(-1) !== now) seen.push(now)
  })
  t.is(links.linkTo(c), 'none')
  net.join()
  await until(() => seen.at(-1) === 'direct' && links.linkTo(b) === 'direct')
  await until(() => net.way(1, 2) === 'direct')
  net.set([0, 2], 'cut')
  await until(() => seen.at(-1) === 'relayed')
  net.setNode(2, 'cut')
  await until(() => seen.at(-1) === 'none')
  t.is(links.linkTo(b), 'direct')
  net.setNode(2, 'whole')
  await until(() => seen.at(-1) === 'direct')
  undo()
  // A tunnel may come and go on the way.
  t.regex(
    seen.join(' '),
    /^(?:(?:none|relayed) )*direct .*relayed none (?:(?:relayed|none) )*direct$/,
  )
  t.is(links.linkTo('no member'), 'none')
})
