/**
 * Uses the features that call other nodes, in swarms whose leader runs one release while a second
 * manager and a worker run another. A change to a mesh method that an earlier release cannot
 * follow fails here.
 */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { ROOT, api, until, type Daemon } from '../../scripts/daemon-process.ts'
import { CliSession } from '../../scripts/docs/cli-session.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { fetchMetrics } from '../harness/metrics.ts'
import { earlierRelease, type Release } from '../harness/releases.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'
import { fetchIdentity } from '../harness/workload-api.ts'

const NAMES = ['n1', 'n2', 'n3']
const CREATE = 'service create --detach --stop-grace-period=0s'

interface Fixture {
  readonly t: ExecutionContext
  readonly swarm: TestSwarm
  readonly leader: Daemon
  readonly follower: Daemon
  readonly worker: Daemon
  /** Runs the words of `command`, followed by `args`, and returns the output. */
  readonly skein: (daemon: Daemon, command: string, ...args: string[]) => Promise<string>
}

testMixedSwarm('current nodes work under a 0.4.0 leader', '0.4.0', true)
testMixedSwarm('0.4.0 nodes work under a current leader', '0.4.0', false)
// CI keeps this one, because no other test covers `logs --until` on nodes that ignore it.
testMixedSwarm('current nodes work under a 0.3.0 leader', '0.3.0', true)
testMixedSwarm('0.3.0 nodes work under a current leader (long)', '0.3.0', false)

function testMixedSwarm(title: string, release: Release, isLeaderOld: boolean): void {
  const oldRelease = earlierRelease(release)
  const missing = 'need' in oldRelease ? oldRelease : firstMissing('root', 'mounts', 'busybox')
  testUnless(missing)(title, async (t) => {
    if ('need' in oldRelease) return
    const others = isLeaderOld ? {} : { program: oldRelease }
    // The old release creates the swarm, so that the swarm has a format that it can read.
    await using swarm = new TestSwarm(3, 175, [{ program: oldRelease }, others, others])
    using cli = new CliSession(ROOT, { env: { HOME: swarm.directory } })
    const skein: Fixture['skein'] = ({ socket }, command, ...args) =>
      cli.output(['--host', `unix://${socket}`, ...command.split(' '), ...args])
    const [leader, follower, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    const fixture = { t, swarm, leader, follower, worker, skein }

    await swarm.start()
    await skein(leader, 'swarm init --dispatcher-heartbeat=60s')
    await swarm.join(follower, 'worker')
    await swarm.untilReady(leader, 2)
    if (!isLeaderOld) await leader.upgrade()
    await swarm.leader([leader])
    await swarm.join(worker, 'worker')
    await skein(leader, 'node promote n2')
    await swarm.untilReady(follower, 3)

    await runTasks(fixture)
    for (const manager of [leader, follower]) await queryNodes(fixture, manager)
    const [current, old] = isLeaderOld ? [follower, leader] : [leader, follower]
    await readLogsUntil(fixture, current)
    if (release === '0.3.0') {
      await t.throwsAsync(skein(old, 'logs --until=1h web'), { message: /would ignore --until/ })
    } else {
      await readLogsUntil(fixture, old)
    }
    await queryLeader(fixture)
    await relayAlerts(fixture)
    await copyVolume(fixture)
    await shrink(fixture)
  })
}

/** Each task needs the image, a secret, an identity and a lease from another node. */
async function runTasks({ t, swarm, leader, follower, skein }: Fixture): Promise<void> {
  await swarm.loadImage(leader)
  await api(follower.socket, 'POST', '/secrets/create', { Name: 'token', Data: btoa('hidden') })
  const flags = [
    ...['--name=web', '--replicas=3', '--secret=token', '--env=NODE={{.Node.Hostname}}'],
    ...['--label=skein.identity=on', '--label=skein.partition=single'],
  ]
  const script = 'echo $NODE; sleep 0.1; echo later; exec serve'
  await skein(follower, CREATE, ...flags, IMAGE, 'sh', '-c', script)
  await swarm.untilRunning(leader, 3)
  for (const task of await swarm.untilRunning(follower, 3)) {
    const identity = await until('an identity', () => fetchIdentity(task))
    t.regex(identity.spiffeId, /^spiffe:.*\/web$/)
  }
}

/** A task's node that runs 0.3.0 ignores the end time, so the manager has to apply it. */
async function readLogsUntil({ t, skein }: Fixture, manager: Daemon): Promise<void> {
  for (const slot of ['web.1', 'web.2', 'web.3']) {
    const log = await until('a second line', async () => {
      const output = await skein(manager, 'logs --raw --timestamps', slot)
      return output.includes('later') && output
    })
    const [time, name] = log.split(/\s/)
    t.is(await skein(manager, `logs --raw --follow --tail=1 --until=${time}`, slot), `${name}\n`)
  }
}

async function queryNodes({ t, skein }: Fixture, manager: Daemon): Promise<void> {
  const untilAllListed = (command: string): Promise<boolean> =>
    until(`"${command}" on ${manager.options.name} to list every node`, async () => {
      const output = await skein(manager, command)
      return NAMES.every((name) => output.split('\n').includes(name))
    })
  await untilAllListed('service logs --raw web')
  await untilAllListed('stats --no-stream --by=task --format={{.Node}}')
  for (const slot of [1, 2, 3]) {
    t.is(await skein(manager, `exec web.${slot} cat /run/secrets/token`), 'hidden')
  }
  const storage = NAMES.map((name) => `nodes/${name}/storage`)
  for (const path of ['mesh', 'stats/history?minutes=1&by=node', ...storage]) {
    const answer = (await api(manager.socket, 'GET', `/skein/${path}`)) as { Warnings: string[] }
    t.deepEqual(answer.Warnings, [], `${path} on ${manager.options.name}`)
  }
  for (const name of NAMES) {
    const metrics = await fetchMetrics(manager, 'identity', `/skein/metrics/nodes/${name}`)
    t.regex(metrics.toString(), /^skein_/m)
  }
}

async function queryLeader({ t, follower, skein }: Fixture): Promise<void> {
  t.notRegex(await skein(follower, 'explain web --format={{.Warnings}}'), /leader/)
  const policy = '--label=skein.autoscale=cpu:70%,min:1,max:2,interval:1s'
  await skein(follower, CREATE, '--name=elastic', '--reserve-cpu=0.1', policy, IMAGE)
  await until("the leader's view of autoscaling", async () => {
    const reason = await skein(follower, 'explain elastic --format={{.Autoscaling.Reason}}')
    return !reason.includes('cannot be reached')
  })
  await skein(follower, 'service rm elastic')
}

/** The receiver refuses every first attempt, so each manager has to ask the other one. */
async function relayAlerts({ t, leader, follower, skein }: Fixture): Promise<void> {
  let attempts = 0
  await using receiver = createServer((_, response) => {
    attempts += 1
    response.writeHead(attempts % 2 === 1 ? 403 : 200, { connection: 'close' }).end()
  })
  await once(receiver.listen(0, '127.0.0.1'), 'listening')
  const { port } = receiver.address() as AddressInfo
  await skein(follower, `alert add --name=hook --for=1h --webhook=http://127.0.0.1:${port}`)
  t.like(await api(leader.socket, 'POST', '/skein/alerts/hook/test'), { Node: 'n2' })
  t.like(await api(follower.socket, 'POST', '/skein/alerts/hook/test'), { Node: 'n1' })
  await skein(follower, 'alert rm hook')
}

async function copyVolume({ t, leader, follower, worker, skein }: Fixture): Promise<void> {
  const fileOn = (daemon: Daemon): string => join(daemon.dataDirectory, 'volumes/data/file')
  await skein(worker, 'volume create data')
  writeFileSync(fileOn(worker), 'content')
  await skein(leader, 'volume copy --quiet data --from=n3 --to=n1')
  await skein(follower, 'volume copy --quiet data --from=n1 --to=n2')
  t.is(readFileSync(fileOn(follower), 'utf8'), 'content')
}

/** Drains the worker and lets it leave, and then hands the swarm over to the other release. */
async function shrink({ t, swarm, leader, follower, worker, skein }: Fixture): Promise<void> {
  await skein(follower, 'node update --availability=drain n3')
  await until('the task to move', async () => {
    return swarm.containerPids([worker]).length === 0 && (await swarm.running(leader)).length === 3
  })
  await skein(worker, 'swarm leave')
  await swarm.untilReady(leader, 2)
  await skein(leader, 'node rm n3')
  await skein(follower, 'node demote n1')
  await swarm.leader([follower])
  await skein(follower, 'service rm web')
  await swarm.untilRunning(follower, 0)
  await skein(follower, CREATE, '--mode=global', IMAGE)
  const tasks = await swarm.untilRunning(follower, 2)
  t.is(new Set(tasks.map(({ NodeID }) => NodeID)).size, 2)
}
