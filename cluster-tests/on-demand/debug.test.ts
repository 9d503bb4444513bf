/** `skein debug` with faults, with a policy, and beside unusual tasks. */
import { createHash, randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import {
  BARE_IMAGE,
  DebugClient,
  importBareImage,
  untilNoDebugContainer,
} from '../harness/debug-swarm.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'
import { wasmImageArchive } from '../harness/wasm.ts'

const NEEDS = ['root', 'mounts', 'namespaces', 'nftables', 'busybox'] as const
const test = testRequiring(...NEEDS).serial

const ON_WORKER = '--stop-grace-period 0s --constraint node.role==worker'
const WAITING = ['web', 'sh', '-c', 'sleep 999 & echo ready; sleep 998; true']

test('a session leaves nothing behind, and a cut-off node records it later', async (t) => {
  using hosts = new TestHosts('skdc', '172.31.162', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const cli = (line: string) => skeinOk(manager, ...line.split(' '))
  await importBareImage(swarm)
  // This PID 1 reaps nothing, so any orphan would remain as a zombie.
  await cli(`service create -d --name web ${ON_WORKER} ${BARE_IMAGE} /sleep 9999`)
  await swarm.untilRunning(manager, 1)
  const assertNothingLeft = async (): Promise<void> => {
    await untilNoDebugContainer(worker)
    const processes = await skeinOk(worker, 'debug', 'web', 'ps', '-o', 'args')
    t.deepEqual(
      processes.split('\n').filter((line) => !line.includes('ps -o')),
      ['COMMAND', '/sleep 9999'],
    )
  }

  const data = randomBytes(3_000_000)
  using piped = new DebugClient(manager, ['web', '--', 'sha256sum'])
  piped.process.stdin.end(data)
  t.is(await piped.exitCode, 0)
  t.is(piped.output, `${createHash('sha256').update(data).digest('hex')}  -\n`)
  t.is((await skein(manager, 'debug', 'web', 'missing')).code, 127)
  t.regex((await skein(manager, 'debug', 'other')).stderr, /no such task or service: other/)
  t.regex((await skein(manager, 'debug', '--image', 'none:1', 'web')).stderr, /none:1.*not found/)
  await cli('debug web setsid sleep 997')
  await assertNothingLeft()

  // The second client dies with input that its command has not read.
  for (const input of ['', data]) {
    using client = new DebugClient(manager, WAITING)
    client.process.stdin.on('error', () => {}).write(input)
    await client.until('ready')
    client.process.kill('SIGKILL')
    await assertNothingLeft()
  }

  for (const signal of ['SIGKILL', 'SIGTERM'] as const) {
    using client = new DebugClient(manager, WAITING)
    await client.until('ready')
    await worker.kill(signal)
    t.is(await client.exitCode, 1)
    await worker.start()
    await assertNothingLeft()
    await until('the link', async () => (await skein(manager, 'debug', 'web', 'true')).code === 0)
  }
  t.is(
    (
      await skeinOk(
        worker,
        'images',
        '-q',
        '--filter',
        'dangling=true',
        '--filter',
        'label=skein.debug-image',
      )
    ).split('\n').length,
    1,
  )

  using stalled = new DebugClient(manager, ['web', 'yes'])
  await stalled.until('y\n')
  stalled.process.kill('SIGSTOP')
  await cli('service update --force web')
  await untilNoDebugContainer(worker)

  hosts.setLink(1, 'down')
  t.is(await skeinOk(worker, 'debug', '--image', BARE_IMAGE, 'web.1', '/sleep', '0'), '')
  await until('the manager to notice', async () => (await cli('node ls')).includes('Down'))
  t.regex((await skein(manager, 'debug', 'web')).stderr, /web.1 runs on node n2, .* on that node/)
  await worker.restart()
  hosts.setLink(1, 'up')
  await until(
    'the audit event',
    async () => (await cli('audit')).includes('debug --image bare:1'),
    60_000,
  )
})

test('debug joins unusual tasks, and obeys the policy', async (t) => {
  using hosts = new TestHosts('skdd', '172.31.163', 1)
  await using swarm = await HostSwarm.formed(hosts, 1)
  const node = swarm.node(0)
  const cli = (line: string) => skeinOk(node, ...line.split(' '))
  await importBareImage(swarm)
  const services = {
    remapped: '--label skein.userns=remap',
    host: '--network host --user 1000',
    pids: '--label skein.host-namespaces=pid',
    root: '--read-only',
  }
  for (const [name, flags] of Object.entries(services))
    await cli(
      `service create -d --name ${name} --stop-grace-period 0s ${flags} ${BARE_IMAGE} /sleep 9999`,
    )
  await swarm.untilRunning(node, 4)
  await cli(
    `service create -d --name unready --stop-grace-period 0s --health-cmd false --health-start-period 1h ${IMAGE}`,
  )

  t.is(await cli('debug remapped cat /proc/1/root/index.html'), 'bare')
  t.notRegex(await cli('debug remapped cat /proc/self/uid_map'), /^0 +0 /)
  t.regex(await cli('debug host ip address'), new RegExp(`inet ${hosts.addresses[0]}/`))
  await until(
    'a shell next to a task that is starting',
    async () => (await skein(node, 'debug', 'unready', 'true')).code === 0,
  )
  using client = new DebugClient(node, ['pids', 'sh', '-c', 'echo ready; sleep 999'])
  await client.until('ready')
  await cli('service rm pids')
  t.is(await client.exitCode, 1)
  await untilNoDebugContainer(node)

  const policy = join(swarm.directory, 'policy.yml')
  const rules =
    'signatures: enforce, root-user: enforce, host-network: enforce, privileged: enforce, capabilities: {allow: []}, limits: {require: [memory, cpus, pids]}'
  await writeFile(policy, `admission: {${rules}}`)
  await cli(`policy apply ${policy}`)
  const restricted = await skein(
    node,
    'debug',
    'host',
    'sh',
    '-c',
    'id -u; cat /proc/1/root/index.html',
  )
  t.is(restricted.stdout, '1000\nbare\n')
  t.regex(restricted.stderr, /the policy forbids root and CAP_SYS_PTRACE/)
  t.is(await cli('debug root id -u'), '65534')
  t.regex(
    (await skein(node, 'debug', '--image', IMAGE, 'host')).stderr,
    /refused by policy rule "signatures"/,
  )
  await untilNoDebugContainer(node)
})

testRequiring(...NEEDS, 'containerd', 'runsc').serial(
  'a session needs an ordinary container',
  async (t) => {
    await using containerd = await PrivateContainerd.start()
    using hosts = new TestHosts('skde', '172.31.164', 2)
    const flags = ['--containerd', containerd.address, '--add-runtime', `gvisor=${RUNSC}`]
    const withoutContainers = ['setpriv', '--bounding-set', '-sys_admin,-net_admin']
    await using swarm = new HostSwarm(hosts, 2, [
      { program: { command: [SKEIN], flags } },
      { wrapper: [...TestHosts.inside(hosts.names[1]), ...withoutContainers] },
    ])
    await swarm.start()
    await swarm.form(1)
    await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const cli = (line: string) => skeinOk(manager, ...line.split(' '))
    const archive = join(swarm.directory, 'module.tar')
    await writeFile(archive, wasmImageArchive('module:1'))
    await cli(`image load --input ${archive}`)
    for (const runtime of ['containerd', 'gvisor', 'wasm']) {
      const image = runtime === 'wasm' ? 'module:1' : IMAGE
      await cli(
        `service create -d --stop-grace-period 0s --name ${runtime} --runtime ${runtime} ${image}`,
      )
    }
    await cli(`service create -d --name plain ${ON_WORKER} ${IMAGE} sleep 999`)
    await swarm.untilRunning(manager, 4, 90_000)

    t.regex(await cli('debug containerd wget -qO- localhost'), /^replica /)
    t.regex((await skein(manager, 'debug', 'gvisor')).stderr, /no container can join its sandbox/)
    t.regex((await skein(manager, 'debug', 'wasm')).stderr, /it is a WebAssembly module/)
    t.regex((await skein(manager, 'debug', 'plain')).stderr, /it runs as a plain process/)
    t.regex((await skein(worker, 'debug', 'wasm')).stderr, /wasm\.1 runs on node n1; run the/)
  },
)
