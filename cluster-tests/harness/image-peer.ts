/** An image store in the test's own process that takes the place of a node. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { until, type Daemon } from '../../scripts/daemon-process.ts'
import { hostPlatform } from '../../src/image/oci/platform.ts'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { systemRandom } from '../../src/base/random.ts'
import { readMembership } from '../../src/cluster/membership-file.ts'
import { addressesIn, openMember, openStartContext } from '../../src/cluster/join/start.ts'
import { ImageStore } from '../../src/image/image-store.ts'
import { ImageRates } from '../../src/image/peers/image-rates.ts'
import { MeshImagePeers } from '../../src/node/images/mesh-image-peers.ts'
import { nodeDraft } from '../../src/store/testing/fixtures.ts'

/** Opens an image store that connects to the swarm with the identity of a stopped daemon. */
export async function openImageStoreAs(
  daemon: Daemon,
  cleanup: AsyncDisposableStack,
  platform = hostPlatform(),
): Promise<ImageStore> {
  const swarmDirectory = join(daemon.dataDirectory, 'swarm')
  const record = await readMembership(swarmDirectory)
  if (record === undefined) throw new Error(`${swarmDirectory}: no membership`)
  const system = { clock: systemClock, random: systemRandom, log: silentLogger }
  const { description } = nodeDraft(daemon.options.name)
  const start = await openStartContext({ ...system, describe: () => description }, swarmDirectory, {
    addresses: addressesIn(record),
  })
  const member = await openMember(start, record, { bootstrap: false })
  cleanup.defer(() => member.close({ transfer: false }))
  const peers = new MeshImagePeers(new ImageRates(systemClock, []))
  peers.attach(member.mesh)
  member.connect()
  await until('a link', () => Promise.resolve(peers.peers().length > 0))
  const directory = mkdtempSync(join(daemon.options.directory, 'images-'))
  return cleanup.use(await ImageStore.open({ ...system, peers }, { directory, platform }))
}
