/** Tests who may ask a node about releases, with real members and links. */
import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { liveSwarm, type LiveNode } from '../../cluster/testing/live-swarm.ts'
import { openInstallation } from '../../setup/trials/local-installation.ts'
import { serveUpgrade } from './feature.ts'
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
  const releases = new NodeReleases({ upgrade, member: () => member })
  serveUpgrade(member.mesh, () => Promise.resolve(upgrade))
  return releases
}

test('a node answers only managers', async (t) => {
  await using swarm = await liveSwarm(1, 2)
  const { a, b, c } = swarm
  const [manager, worker] = [await serveReleases(a), await serveReleases(b)]
  t.like(await manager.status(b.id), { version: '1.0.0', architecture: 'arm64' })
  // Like an older release, this node does not know the request.
  t.regex((await manager.status(c.id)).obstacle ?? '', /cannot upgrade itself/)
  await t.throwsAsync(worker.status(a.id), { code: 'PERMISSION_DENIED' })
})
