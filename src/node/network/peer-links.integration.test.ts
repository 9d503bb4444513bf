/* Tests the load balancer's view of real meshes whose links are cut and restored. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { FaultyLinks } from '../../mesh/testing/faulty-links.ts'
import { MeshPeerLinks } from './peer-links.ts'

test('a node’s link is direct, relayed or none, and each change is reported', async (t) => {
  await using net = await FaultyLinks.create(3)
  const links = new MeshPeerLinks(net.mesh(0))
  const [b, c] = [net.id(1), net.id(2)]
  const seen: string[] = []
  const unsubscribe = links.onChange(() => {
    const state = links.linkTo(c)
    if (seen.at(-1) !== state) seen.push(state)
  })
  t.is(links.linkTo(c), 'none')
  net.join()
  await until(() => seen.at(-1) === 'direct' && links.linkTo(b) === 'direct')
  await until(() => net.path(1, 2) === 'direct')
  net.set([0, 2], 'down')
  await until(() => seen.at(-1) === 'relayed')
  net.setNode(2, 'down')
  await until(() => seen.at(-1) === 'none')
  t.is(links.linkTo(b), 'direct')
  net.setNode(2, 'up')
  await until(() => seen.at(-1) === 'direct')
  unsubscribe()
  // A relayed link may appear briefly during the transitions.
  t.regex(
    seen.join(' '),
    /^(?:(?:none|relayed) )*direct .*relayed none (?:(?:relayed|none) )*direct$/,
  )
  t.is(links.linkTo('no member'), 'none')
})
