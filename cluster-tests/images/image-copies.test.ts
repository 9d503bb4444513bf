/** Checks that a service survives the loss of the only node that its image was loaded on. */
import { rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import test from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

test.serial(
  'a service keeps running after the node that its image was loaded on is lost',
  async (t) => {
    await using swarm = new TestSwarm(3, 98)
    const [first, second, third] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(3)
    await swarm.loadImage(first)
    // Drain the other nodes, so that no task pulls the image there.
    for (const name of ['n2', 'n3']) {
      await skeinOk(first, 'node', 'update', '--availability', 'drain', name)
    }
    await skeinOk(first, 'service', 'create', '--detach', '--name', 'web', IMAGE)
    await swarm.untilRunning(first, 1)
    for (const daemon of [second, third]) {
      await until(`a copy on ${daemon.options.name}`, async () =>
        (await skeinOk(daemon, 'image', 'ls')).includes('hello'),
      )
    }
    for (const name of ['n2', 'n3']) {
      await skeinOk(first, 'node', 'update', '--availability', 'active', name)
    }
    const [before] = await swarm.running(first)
    await swarm.cutPower(first)
    const after = await until(
      'the service to run elsewhere',
      async () => (await swarm.running(second)).find((task) => task.NodeID !== before?.NodeID),
      60_000,
    )
    t.truthy(after)
  },
)

/** Waits until `daemon` reports the `expected` state of the image on each node. */
function untilCopies(daemon: Daemon, expected: Readonly<Record<string, string>>): Promise<true> {
  const matches = async (): Promise<true> => {
    const image = (await api(daemon.socket, 'GET', `/images/${IMAGE}/json`)) as {
      readonly Copies: readonly { readonly Hostname: string; readonly State: string }[]
    }
    const actual = Object.fromEntries(image.Copies.map((copy) => [copy.Hostname, copy.State]))
    if (isDeepStrictEqual(actual, expected)) return true
    throw new Error(JSON.stringify(actual))
  }
  return until(`copies ${JSON.stringify(expected)}`, matches, 60_000)
}

testRequiring('mounts').serial(
  'a full node is skipped and receives its copy once it has space (long)',
  async (t) => {
    using disk = new SmallDisk(64)
    await using swarm = new TestSwarm(4, 98, [{}, { dataDirectory: join(disk.path, 'n2') }])
    const first = swarm.node(0)
    await swarm.start()
    await swarm.form(2)
    // An eighth of the disk is reserved for the Raft log, so 9 MiB of free space is too little for
    // a 2 MiB image.
    const { bavail, bsize } = statfsSync(disk.path)
    const ballast = join(disk.path, 'ballast')
    writeFileSync(ballast, Buffer.alloc(bavail * bsize - 9 * 1024 ** 2, 1))

    await swarm.loadImage(first)
    await skeinOk(first, 'service', 'create', '--detach', '--name', 'web', IMAGE)
    const others = { n1: 'present', n3: 'present', n4: 'present' }
    t.true(await untilCopies(first, { ...others, n2: 'full' }))
    rmSync(ballast)
    t.true(await untilCopies(first, { ...others, n2: 'present' }))
  },
)
