/** Tests services whose images have short names, against a stand-in for Docker Hub. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { errorBody, send } from '../../src/image/testing/test-registry.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { earlierRelease } from '../harness/releases.ts'
import { StandInHub } from '../harness/stand-in-hub.ts'

const hubTest = testRequiring('docker', 'namespaces', 'nftables', 'mounts', 'openssl').serial

/** Runs a command line with either CLI and returns its standard error. @throws if it fails */
async function stderrOf(node: Daemon, line: string): Promise<string> {
  const [program, ...args] = line.split(' ')
  const { code, stdout, stderr } = await (program === 'docker' ? docker : skein)(node, ...args)
  if (code !== 0) throw new Error(`${line}: ${stdout}${stderr}`)
  return stderr
}

function untilTasksShow(node: Daemon, service: string, pattern: RegExp): Promise<boolean> {
  return until(`the tasks of ${service} to show ${pattern.source}`, async () => {
    const { stdout } = await skein(node, 'service', 'ps', '--no-trunc', service)
    if (!pattern.test(stdout)) throw new Error(stdout)
    return true
  })
}

const RUNNING = /Running +Running/

function writeStack(swarm: HostSwarm, image: string): string {
  const path = join(swarm.directory, 'stack.yml')
  writeFileSync(path, `services:\n  app:\n    image: ${image}\n`)
  return path
}

hubTest('three nodes run nginx from Docker Hub with a single pull', async (t) => {
  using hosts = new TestHosts('hub', '10.141.0', 4)
  await using hub = await StandInHub.start(hosts)
  await using swarm = new HostSwarm(hosts, 3, [hub.settings(0), hub.settings(1), hub.settings(2)])
  await Promise.all([hub.publish('library/nginx', 'latest'), swarm.start()])
  await swarm.form(1)
  const manager = swarm.node(0)

  const output = await stderrOf(
    manager,
    'docker service create --name web --replicas 3 -p 80:80 nginx',
  )
  t.is(output, 'image nginx:latest comes from Docker Hub\n')
  t.is(new Set((await swarm.running(manager)).map((task) => task.NodeID)).size, 3)
  for (const { host } of swarm.daemons) {
    const page = await until(`port 80 on ${host}`, () =>
      Promise.resolve(hosts.run(3, 'curl', '-sfm2', '--noproxy', '*', `http://${host}/`)),
    )
    t.regex(page, /^replica /)
  }
  const downloads = hub.registry.requests.filter((line) => line.startsWith('GET /v2/library/'))
  const kinds = downloads.map((line) => line.split('/')[4] ?? '')
  t.deepEqual(kinds, ['manifests', 'manifests', 'blobs', 'blobs'], downloads.join('\n'))

  // The name of an image that a worker once had belongs to the swarm, whatever the tag.
  await stderrOf(swarm.node(2), 'docker tag nginx shop/app:1')
  await stderrOf(swarm.node(2), 'docker rmi shop/app:1')
  const warning = await stderrOf(manager, 'docker service create -d --name app shop/app:2')
  const reason = /Docker Hub is not asked because an image named shop\/app was loaded/
  t.regex(warning, reason)
  await untilTasksShow(manager, 'app', reason)
  t.is(hub.registry.count(/shop/), 0)
})

hubTest('without a registry, commands say what to do, and deploy stops (long)', async (t) => {
  using hosts = new TestHosts('hub', '10.141.0', 4)
  await using hub = await StandInHub.start(hosts)
  const withEnv = (index: number, env: Record<string, string>) => {
    const settings = hub.settings(index)
    return { ...settings, env: { ...settings.env, ...env } }
  }
  await using swarm = new HostSwarm(hosts, 3, [
    withEnv(0, { HTTPS_PROXY: 'http://127.0.0.1:1', NO_PROXY: 'none.test' }),
    withEnv(1, { SKEIN_OFFLINE: 'true' }),
    hub.settings(2),
  ])
  await Promise.all([hub.publish('library/nginx', '1'), swarm.start()])
  await swarm.form(1)
  const [manager, offline, online] = [swarm.node(0), swarm.node(1), swarm.node(2)]
  const failure = async (node: Daemon, line: string): Promise<string> => {
    const { code, stderr } = await skein(node, ...line.split(' '))
    t.not(code, 0, line)
    t.regex(stderr, /skein image load.*skein bundle apply/)
    return stderr
  }

  t.regex(await failure(manager, 'run nginx:1'), /cannot be reached: the proxy/)
  t.regex(await failure(offline, 'run nginx:1'), /runs with --offline/)
  t.deepEqual(hub.registry.requests, [])

  // One worker reaches the registry, which is enough.
  const file = writeStack(swarm, 'nginx:1\n    deploy: { mode: global }')
  await stderrOf(manager, `skein deploy -d -f ${file} one`)
  await swarm.untilRunning(manager, 3)

  await hub.publish('library/nginx', '2')
  await stderrOf(online, 'skein swarm leave')
  await until('the worker to be down', async () =>
    /Down/.test((await skein(manager, 'node', 'ls')).stdout),
  )
  writeStack(swarm, 'nginx:2')
  t.regex(await failure(manager, `deploy -f ${file} two`), /"nginx:2": not found on any.*proxy/)
  t.notRegex((await skein(manager, 'service', 'ls')).stdout, /two_app/)
  await stderrOf(offline, 'skein run --rm --pull always nginx:2 true')
})

hubTest('updates, stacks, failed pulls and offline nodes with Docker Hub (long)', async (t) => {
  using hosts = new TestHosts('hub', '10.141.0', 3)
  await using hub = await StandInHub.start(hosts)
  const offline = { ...hub.settings(1), env: { ...hub.settings(1).env, SKEIN_OFFLINE: 'true' } }
  await using swarm = new HostSwarm(hosts, 2, [hub.settings(0), offline])
  for (const tag of ['1', '2', '3', '4', '5', '6', '7']) await hub.publish('library/nginx', tag)
  await swarm.start()
  await swarm.form(1)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const run = (line: string): Promise<string> => stderrOf(manager, line)

  // A pull does not make the name local, and the offline worker gets the image from the manager.
  await stderrOf(worker, 'skein image pull nginx:1')
  t.regex(
    await run('skein service create --name web --mode global nginx:2'),
    /:2 comes from Docker Hub/,
  )
  t.notRegex(worker.log(), /nginx:2.*image pulled/)
  t.regex(await run('docker service update -d --image nginx:3 web'), /:3 comes from Docker Hub/)
  await run('skein service rm web')
  const stack = writeStack(swarm, 'nginx:4\n    deploy: { mode: global }')
  t.regex(await run(`skein stack deploy -c ${stack} one`), /nginx:4 comes from Docker Hub/)
  await run(`docker stack deploy -c ${stack} two`)
  await untilTasksShow(manager, 'two_app', RUNNING)

  t.regex((await skein(manager, 'image', 'prefetch', 'nginx:7')).stdout, /2 out of 2 nodes/)

  // The manager pulls on behalf of the offline worker, even without a task of its own.
  await run('skein service create -d --name edge --constraint node.role==worker nginx:6')
  await untilTasksShow(manager, 'edge', RUNNING)

  const onManager = '-d --constraint node.role==manager'
  hub.registry.intercept = () => true
  t.regex(
    await run(`skein service create ${onManager} --name slow nginx:5`),
    /or in its registry within 5 s/,
  )
  hub.registry.intercept = (line, response) => {
    if (line.includes('/shop/')) send(response, 401, errorBody('UNAUTHORIZED', 'access denied'))
    return line.includes('/shop/')
  }
  await untilTasksShow(manager, 'slow', RUNNING)

  t.regex(await run(`skein service create ${onManager} --name app shop/app:2`), /check the name/)
  await untilTasksShow(manager, 'app', /not found on Docker Hub/)
  await run('skein image tag nginx:5 shop/app:1')
  await untilTasksShow(manager, 'app', /Docker Hub is not asked/)
  await run('skein image tag nginx:5 shop/app:2')
  await untilTasksShow(manager, 'app', RUNNING)

  await run('skein swarm update --offline')
  await run('docker swarm update --task-history-limit 4')
  t.regex((await skein(manager, 'info')).stdout, /Offline: the swarm\n/)
  t.regex(await run(`docker service create ${onManager} --name db redis`), /the swarm is offline/)
  await untilTasksShow(manager, 'db', /the swarm is offline/)
  t.is(hub.registry.count(/redis/), 0)
  await hub.publish('library/redis', 'latest')
  await run('skein swarm update --offline=false')
  await untilTasksShow(manager, 'db', RUNNING)
})

const release = earlierRelease('0.2.0')
const upgradeTest = 'need' in release ? testUnless(release).serial : hubTest

upgradeTest(
  'a service from 0.2.0 ignores Docker Hub until it gets a new image (long)',
  async (t) => {
    if ('need' in release) return
    using hosts = new TestHosts('hub', '10.141.0', 2)
    await using hub = await StandInHub.start(hosts)
    const program = { ...release, flags: ['--isolation', 'copy'] }
    await using swarm = new HostSwarm(hosts, 1, [{ ...hub.settings(0), program }])
    for (const tag of ['1', '2']) await hub.publish('shop/app', tag)
    await swarm.start()
    await swarm.form(1)
    const node = swarm.node(0)
    const run = (line: string): Promise<string> => stderrOf(node, line)
    const stack = writeStack(swarm, 'shop/app:1')
    await run(`docker stack deploy -c ${stack} shop`)

    await node.upgrade()
    await until('the new format', async () => (await skein(node, 'swarm', 'upgrade')).code === 0)
    await run(`docker stack deploy -c ${stack} shop`)
    await run(`skein stack deploy --detach -c ${stack} shop`)
    await run('docker service update -d --force --replicas 2 shop_app')
    t.regex(
      await run('skein service create -d --name second shop/app:1'),
      /service shop_app expects/,
    )
    await untilTasksShow(node, 'second', /service shop_app expects/)
    await run('skein service rm second')
    await untilTasksShow(node, 'shop_app', /shop_app\.2.*not found on any reachable node/)
    t.deepEqual(hub.registry.requests, [])

    t.regex(await run('docker service update -d --image shop/app:2 shop_app'), /from Docker Hub/)
    await swarm.untilRunning(node, 2)
    const rollback = await skein(node, 'service', 'rollback', 'shop_app')
    t.regex(rollback.stderr, /rollback paused[^]*shop\/app:1.*not found on any/)
    await untilTasksShow(node, 'shop_app', /shop_app\.1 +shop\/app:2\S* +n1 +Running +Running/)
    t.is(hub.registry.count(/manifests\/1$/), 0)
  },
)
