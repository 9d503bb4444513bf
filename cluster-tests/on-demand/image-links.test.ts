/** Transfers images over slow, unreliable links between real daemons on simulated hosts. */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SKEIN, run, skeinOk } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

const CONTENT_BYTES = 6_000_000
const CHANGED_BYTES = 50_000
const MEGABITS = 10

const hostTest = testRequiring('namespaces', 'nftables')

hostTest.serial(
  'an image transfer survives link failures, and an update transfers only the changes',
  async (t) => {
    using hosts = new TestHosts('ilink', '10.67.1', 3)
    await using swarm = await HostSwarm.formed(hosts, 3, { managers: 1 })
    hosts.limitBandwidth(MEGABITS)
    const content = randomBytes(CONTENT_BYTES)
    const load = async (tag: string): Promise<void> => {
      const output = join(swarm.directory, 'image.tar')
      await makeDemoImage({ output, tag, content })
      await skeinOk(swarm.node(0), 'image', 'load', '--input', output)
    }
    await load('app:1')
    const before = hosts.bytes(1, 'rx')
    const service = ['service', 'create', '--detach', '--mode', 'global', '--name', 'app']
    await skeinOk(swarm.node(0), ...service, 'app:1')
    for (let outage = 0; outage < 3; outage++) {
      await sleep(2_000)
      hosts.setLink(1, 'down')
      await sleep(1_000)
      hosts.setLink(1, 'up')
    }
    await swarm.untilRunning(swarm.node(0), 3, 90_000)
    const fullTransferBytes = hosts.bytes(1, 'rx') - before
    t.log({ whole: fullTransferBytes, of: CONTENT_BYTES })
    t.true(fullTransferBytes < 1.6 * CONTENT_BYTES, `${fullTransferBytes} bytes`)

    randomBytes(CHANGED_BYTES).copy(content, CONTENT_BYTES / 2)
    await load('app:2')
    const plan = await run(SKEIN, [
      ...['--host', `unix://${swarm.node(0).socket}`, 'image', 'plan'],
      ...['--constraint', 'node.hostname==n2', '--format', 'json', 'app:2'],
    ])
    t.is(plan.code, 0, plan.stderr)
    const { Bytes, From } = JSON.parse(plan.stdout) as {
      readonly Bytes: string
      readonly From: string
    }
    t.regex(From, /^n[13]$/)
    const beforeUpdate = hosts.bytes(1, 'rx')
    await skeinOk(swarm.node(0), 'service', 'update', '--image', 'app:2', 'app')
    const updateBytes = hosts.bytes(1, 'rx') - beforeUpdate
    t.log({ planned: Number(Bytes), update: updateBytes })
    t.true(updateBytes < 0.1 * CONTENT_BYTES, `${updateBytes} bytes`)
    t.true(Number(Bytes) > CHANGED_BYTES && Number(Bytes) < 4 * CHANGED_BYTES, Bytes)
  },
)
