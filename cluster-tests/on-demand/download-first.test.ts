/** Updates a site over a slow link that fails in mid-download, while a client there keeps asking. */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import type { TaskJson } from '../../src/api/services/task-json.ts'
import { at } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { startLoad } from '../harness/load-process.ts'
import { describeFailure, nowMs } from '../harness/load.ts'
import { IMAGE } from '../harness/swarm.ts'

const CONTENT_BYTES = 10_000_000
/** How long the link stays down after the node is marked down. Every transfer times out in it. */
const OUTAGE_MS = 30_000
const SERVICES = [
  { name: 'web', port: 8080, flags: ['--publish=8080:80', '--mount=source=data,target=/data'] },
  {
    name: 'edge',
    port: 8081,
    flags: ['--mode=global', '--publish=published=8081,target=80,mode=host'],
  },
]

async function newTasks(manager: Daemon): Promise<TaskJson[]> {
  const tasks = (await api(manager.socket, 'GET', '/tasks')) as TaskJson[]
  return tasks.filter(({ Spec }) => Spec.ContainerSpec.Image.startsWith('large:2'))
}

testRequiring(
  'namespaces',
  'nftables',
  'busybox',
)('a site keeps answering while its update is downloaded, cut off and resumed', async (t) => {
  // The hosts are the manager, the site's node and the site's client.
  using hosts = new TestHosts('dlf', '10.67.41', 3)
  await using swarm = new HostSwarm(hosts, 2, [{}, { env: { SKEIN_IMAGE_RATE: '400k' } }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const manager = swarm.node(0)
  for (const { name, flags } of SERVICES) {
    const common = ['--detach', `--name=${name}`, '--constraint=node.role==worker']
    await skeinOk(manager, 'service', 'create', ...common, ...flags, IMAGE)
  }
  const oldIds = (await swarm.untilRunning(manager, 2)).map(({ ID }) => ID)
  const runningIds = async () => (await swarm.running(manager)).map(({ ID }) => ID)

  const failed = await skein(manager, 'service', 'update', '--image=localhost:1/missing:1', 'web')
  t.log(failed.stderr)
  t.is(failed.code, 1)
  t.regex(failed.stderr, /service update paused: .*\nTask web\.1 on n2: .*missing/)
  t.deepEqual(await runningIds(), oldIds)

  const output = join(swarm.directory, 'large.tar')
  await makeDemoImage({ output, tag: 'large:2', content: randomBytes(CONTENT_BYTES) })
  await skeinOk(manager, 'image', 'load', '--input', output)
  const client = { wrapper: TestHosts.inside(at(hosts.names, 2)), host: at(hosts.addresses, 1) }
  /** Sends requests to both services while `phase` runs, and returns those that failed. */
  const measure = async (name: string, phase: () => Promise<unknown>): Promise<string[]> => {
    const options = { clients: 1, pauseMs: 50 }
    const loads = SERVICES.map(({ port }) => startLoad({ ...client, port, options }))
    await Promise.all(loads.map(({ started }) => started))
    const startMs = nowMs()
    const stop = () => Promise.all(loads.map((load) => load.stop()))
    await using cleanup = new AsyncDisposableStack()
    cleanup.defer(async () => void (await stop()))
    await phase()
    const reports = await stop()
    const counts = reports.map(({ requests, failures }) => `${failures.length} of ${requests}`)
    t.log(`${name}: ${counts.join(' and ')} requests failed in ${Math.round(nowMs() - startMs)} ms`)
    return reports.flatMap(({ failures }) => failures.map((one) => describeFailure(one, startMs)))
  }
  const startBytes = hosts.bytes(0, 'tx')
  const receivedBytes = (): number => hosts.bytes(0, 'tx') - startBytes
  const untilReceived = (share: number) =>
    until(
      `${share} of the image`,
      () => Promise.resolve(receivedBytes() > share * CONTENT_BYTES),
      90_000,
    )

  const failures = await measure('download and outage', async () => {
    for (const { name } of SERVICES)
      await skeinOk(manager, 'service', 'update', '--detach', '--image=large:2', name)
    await untilReceived(0.3)
    t.regex(await skeinOk(manager, 'service', 'ps', 'web'), /fetching image: .* from n1/)
    t.is(await skeinOk(manager, 'exec', 'web', 'echo', 'old'), 'old')
    hosts.setLink(0, 'down')
    const cutMs = nowMs()
    await swarm.untilReady(manager, 1)
    await sleep(OUTAGE_MS)
    hosts.setLink(0, 'up')
    t.log(`the link was down for ${Math.round(nowMs() - cutMs)} ms`)
    await untilReceived(0.85)
    t.deepEqual(await runningIds(), oldIds)
  })
  t.deepEqual(failures, [])

  // With one replica and `stop-first`, the restart itself is a gap.
  await measure('rest of the download and restart', async () => {
    await until(
      'the new tasks',
      async () => {
        return (
          (await newTasks(manager)).filter(({ Status }) => Status.State === 'running').length === 2
        )
      },
      90_000,
    )
    await until('the end of the updates', async () => {
      const services = (await api(manager.socket, 'GET', '/services')) as ServiceJson[]
      return services.every(({ UpdateStatus }) => UpdateStatus?.State === 'completed')
    })
  })
  t.log(`${receivedBytes()} bytes crossed the link`)
  t.false((await newTasks(manager)).some(({ Status }) => Status.State === 'rejected'))
  t.deepEqual(await measure('afterwards', () => swarm.untilRunning(manager, 2)), [])
})
