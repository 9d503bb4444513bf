/** Tests who may ask a node about releases, with real members and links. */
import test from 'ava'
import { defined } from '../base/assert.ts'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { timeoutSignal, until } from '../base/testing/until.ts'
import { votersOf } from '../cluster/roles/votes.ts'
import { liveSwarm } from '../cluster/testing/live-swarm.ts'
import type { LiveNode } from '../cluster/testing/live-swarm.ts'
import { openInstallation } from './installation/local-installation.ts'
import { RELEASE_METHODS } from './methods.ts'
import { NodeReleases } from './node-releases.ts'
import { NodeUpgrade } from './node-upgrade.ts'

function unused(): never {
  throw new Error('a status must not need this')
}

async function serveReleases({ member }: LiveNode): Promise<NodeReleases> {
  const upgrade = new NodeUpgrade(
    {
      log: silentLogger,
      installation: await openInstallation(),
      restartObstacle: () => Promise.resolve(undefined),
      ...{ openStore: unused, replica: unused, failingChecks: unused, exit: unused },
    },
    { directory: '', version: '1.0.0', architecture: 'arm64' },
  )
  const components = { clock: systemClock, upgrade, signal: timeoutSignal() }
  const releases = new NodeReleases({ ...components, member: () => member })
  for (const method of RELEASE_METHODS) {
    member.mesh.handle(method, (body, from) => releases.handle(method, body, from))
  }
  return releases
}

test('a node answers only managers, including one whose join it missed', async (t) => {
  await using swarm = await liveSwarm(1, 1)
  const { a, b, c, d } = swarm
  await b.stop()
  const tokens = await a.swarm.management.joinTokens()
  const join = async (node: LiveNode, token: string): Promise<NodeReleases> => {
    t.teardown(() => node.stop())
    await node.start()
    const addresses = { listenAddress: '', advertiseAddress: '', remoteAddresses: [a.address] }
    await node.swarm.join({ ...addresses, availability: 'active', token })
    node.id = node.member.nodeId
    return await serveReleases(node)
  }
  const [leader, worker] = [await join(c, tokens.manager), await join(d, tokens.worker)]
  await until(() => votersOf(c.member).length === 2)
  await a.member.raft.transferLeadership(c.id)
  await c.demote(a)
  await until(() => votersOf(c.member).length === 1)
  await c.write('late')
  t.regex((await leader.status(a.id)).obstacle ?? '', /cannot upgrade itself/)
  await t.throwsAsync(worker.status(c.id), { code: 'PERMISSION_DENIED' })

  await b.start()
  await serveReleases(b)
  const { peerId } = defined(c.nodeRecord(d), 'worker')
  const borrowed = { peerId, addresses: [], proof: c.member.proofs.ownProof() }
  t.throws(() => b.member.introductions.accept(borrowed, d.id), { code: 'PERMISSION_DENIED' })
  await d.member.introductions.introduceTo(b.id, timeoutSignal())
  t.deepEqual([b.member.mesh.peer(c.id), b.member.mesh.peer(d.id)], [undefined, undefined])

  await until(
    async () => (await Promise.allSettled([leader.status(b.id)]))[0].status !== 'rejected',
  )
  t.like(await leader.status(b.id), { version: '1.0.0', architecture: 'arm64' })
  await until(() => b.labels.includes('late'))
  t.deepEqual(b.member.introductions.members(), [])
  for (const node of [a, b, d, c]) await node.stop()
})
