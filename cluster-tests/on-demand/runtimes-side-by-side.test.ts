/** One swarm that runs crun, containerd, gVisor and WebAssembly tasks at the same time. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SKEIN, api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { RUNSC, httpGet } from '../../src/runtime/testing/gvisor.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE } from '../harness/swarm.ts'
import { wasmImageArchive } from '../harness/wasm.ts'
import { pids } from '../harness/web.ts'

const SERVERS = ['crun', 'containerd', 'gvisor']
const RUNTIMES = [...SERVERS, 'wasm']
/** Only the worker has containerd and gVisor, so their services may run on any node. */
const CONSTRAINTS: Record<string, string> = {
  crun: 'node.role==manager',
  wasm: 'node.role==worker',
}
const NEEDS = [
  'root',
  'mounts',
  'namespaces',
  'nftables',
  'busybox',
  'containerd',
  'runsc',
] as const

testUnless(firstMissing(...NEEDS))(
  'four runtimes share a swarm and survive its daemon',
  async (t) => {
    await using containerd = await PrivateContainerd.start()
    using hosts = new TestHosts('sktrs', '172.31.150', 2)
    const flags = ['--containerd', containerd.address, '--add-runtime', `gvisor=${RUNSC}`]
    await using swarm = new HostSwarm(hosts, 2, [{}, { program: { command: [SKEIN], flags } }])
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const cli = (line: string): Promise<string> => skeinOk(manager, ...line.split(' '))
    await swarm.start()
    await swarm.form(1)
    await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
    const archive = join(swarm.directory, 'module.tar')
    await writeFile(archive, wasmImageArchive('module:1'))
    await cli(`image load --input ${archive}`)
    await cli('network create --driver overlay app')

    for (const name of RUNTIMES) {
      const options = `--name ${name} --hostname ${name}-1 --runtime ${name} --network app`
      const constraint = CONSTRAINTS[name] ?? 'node.platform.os==linux'
      const image = name === 'wasm' ? 'module:1' : IMAGE
      await cli(
        `service create --stop-grace-period 0s ${options} --constraint ${constraint} ${image}`,
      )
    }
    const allPids = async (): Promise<number[]> =>
      pids((await Promise.all(RUNTIMES.map((name) => runningTasks(manager, name)))).flat())
    const before = await allPids()
    t.is(before.length, RUNTIMES.length)

    const assertWorking = async (): Promise<void> => {
      for (const name of RUNTIMES) {
        const [task] = await runningTasks(manager, name)
        const { socket } = name === 'crun' ? manager : worker
        const container = await api(socket, 'GET', `/containers/${task?.ID}/json`)
        t.like(container, { HostConfig: { Runtime: name }, State: { Running: true } })
      }
      for (const [from, to] of SERVERS.flatMap((a) => SERVERS.map((b) => [a, b]))) {
        const request = (): Promise<string> =>
          skeinOk(manager, 'exec', `${from}`, 'sh', '-c', httpGet(`${to}`))
        t.regex(await until(`${from} to reach ${to}`, request), new RegExp(`${to}-1`))
      }
      t.regex(await cli('exec gvisor dmesg'), /gVisor/)
      t.regex(await cli('service logs wasm'), /up/)
      t.is((await containerd.list('tasks')).length, 1)
    }
    await assertWorking()

    await worker.kill('SIGKILL')
    await containerd.restart()
    await worker.start()
    await until('the worker to adopt its tasks', async () => {
      const containers = (await api(worker.socket, 'GET', '/containers/json')) as unknown[]
      return containers.length === 3 && (await containerd.list('tasks')).length === 1
    })
    await assertWorking()
    t.deepEqual(await allPids(), before)
  },
)
