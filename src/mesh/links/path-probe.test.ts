/* Small segments, what the kernel tells of a link, and packets of several sizes, on loopback. */
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { probePath, servePathProbes } from './path-probe.ts'
import { connectAll, connected, loopbackMesh } from '../testing/swarm.ts'

test('a link is measured by the kernel, and by packets of several sizes', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  servePathProbes(b)
  connectAll([a, b])
  await connected([a, b])
  const line = a.measure(b.self.nodeId)
  if (line === undefined) t.log('the addon is not built')
  else t.true(line.sentPackets > 0 && line.receivedBytes > 0 && line.packetBytes >= 1500)
  t.is(await probePath(a, systemClock, b.self.nodeId), line?.packetBytes ?? 1500)
  t.is(a.measure('nobody'), undefined)
  t.is(await probePath(a, systemClock, 'nobody'), undefined)
  t.is(await probePath(b, systemClock, a.self.nodeId), undefined, 'a has an older release')
})
