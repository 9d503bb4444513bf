/* Tests kernel link statistics and path MTU probes on loopback. */
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { probePath, servePathProbes } from './path-probe.ts'
import { connectAll, waitUntilConnected, loopbackMesh } from '../testing/swarm.ts'

test('kernel statistics and the path MTU are available for a direct link', async (t) => {
  await using a = await loopbackMesh()
  await using b = await loopbackMesh()
  servePathProbes(b)
  connectAll([a, b])
  await waitUntilConnected([a, b])
  const stats = a.measure(b.self.nodeId)
  if (stats === undefined) t.log('the addon is not built')
  else t.true(stats.sentPackets > 0 && stats.receivedBytes > 0 && stats.packetBytes >= 1500)
  t.is(await probePath(a, systemClock, b.self.nodeId), stats?.packetBytes ?? 1500)
  t.is(a.measure('nobody'), undefined)
  t.is(await probePath(a, systemClock, 'nobody'), undefined)
  t.is(
    await probePath(b, systemClock, a.self.nodeId),
    undefined,
    'a does not serve probes, like an older release',
  )
})
