/** A manager that offers gVisor, and a worker on which it is registered but missing. */
import { existsSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { RUNSC, httpGet } from '../../src/runtime/testing/gvisor.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { runningTasks } from '../harness/running-tasks.ts'
import { IMAGE } from '../harness/swarm.ts'
import { pids } from '../harness/web.ts'

const PORT = 18_142
const missing = firstMissing(
  'root',
  'mounts',
  'namespaces',
  'nftables',
  'busybox',
  'conmon',
  'runsc',
)
const withGvisor = testUnless(missing).serial

const resources = new AsyncDisposableStack()
let hosts: TestHosts
let swarm: HostSwarm
let manager: Daemon

const cli = (line: string, ...rest: readonly string[]): Promise<string> =>
  skeinOk(manager, ...line.split(' '), ...rest)

async function untilTasks(service: string): Promise<number[]> {
  return until(`a task of ${service}`, async () => {
    const tasks = await runningTasks(manager, service)
    return tasks.length > 0 && pids(tasks)
  })
}

/** Requests a port of the manager from the worker's host. */
function untilServed(port: number): Promise<string> {
  const command = ['timeout', '3', 'busybox', 'wget', '-qO-', `http://${manager.host}:${port}`]
  return until(`port ${port}`, () => Promise.resolve(hosts.run(1, ...command)))
}

function untilOutput(container: string, script: string, expected: RegExp): Promise<string> {
  return until(`${container} to print ${expected}`, async () => {
    const output = await cli(`exec ${container} sh -c`, script)
    return expected.test(output) && output
  })
}

test.before(async () => {
  if (missing !== undefined) return
  hosts = resources.use(new TestHosts('sktsb', '172.31.142', 2))
  const settings = [RUNSC, 'no-such-runsc'].map((program) => ({
    program: { command: [SKEIN], flags: ['--add-runtime', `gvisor=${program}`] },
  }))
  swarm = resources.use(new HostSwarm(hosts, 2, settings))
  manager = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
  await api(manager.socket, 'POST', '/networks/create', { Name: 'app', Driver: 'overlay' })
})
test.after.always(() => resources.disposeAsync())

withGvisor('a gVisor service and an ordinary one reach each other by name', async (t) => {
  await api(manager.socket, 'POST', '/secrets/create', { Name: 'key', Data: btoa('sesame') })
  const create = 'service create --detach --network app --stop-grace-period 0s'
  const boxed = `--label skein.runtime=gvisor --secret key --publish ${PORT}:80`
  const mounts = '--mount type=volume,src=kept,dst=/data --mount type=tmpfs,dst=/scratch'
  await Promise.all([
    cli(`${create} --name boxed --hostname boxed-1 ${boxed} ${mounts} ${IMAGE}`),
    cli(`${create} --name plain --hostname plain-1 --constraint node.role==worker ${IMAGE}`),
  ])
  await Promise.all(['boxed', 'plain'].map((name) => untilTasks(name)))
  t.like(await runningTasks(manager, 'boxed'), [{ Status: { Message: 'started' } }])
  t.regex(await untilServed(PORT), /boxed-1/)
  const script = `dmesg; cat /run/secrets/key; touch /data/a /scratch/b && ${httpGet('plain')}`
  t.regex(await untilOutput('boxed', script, /plain-1/), /gVisor[^]*sesame/)
  await untilOutput('plain', 'wget -qO- http://boxed', /boxed-1/)
})

withGvisor('a node on which the runtime does not work is skipped, with the reason', async (t) => {
  const flags = '--label skein.runtime=gvisor --constraint node.role==worker'
  await cli(`service create --detach --name nowhere ${flags} ${IMAGE}`)
  const explanation = await until('the reason', async () => {
    const { stdout } = await skein(manager, 'explain', 'nowhere')
    return stdout.includes('no-such-runsc is not installed') && stdout
  })
  t.regex(explanation, /gvisor/)
  t.deepEqual(await runningTasks(manager, 'nowhere'), [])
})

withGvisor('a standalone sandbox keeps its files and network across a restart', async (t) => {
  const container = {
    Image: IMAGE,
    Hostname: 'solo-1',
    HostConfig: {
      Runtime: 'gvisor',
      PortBindings: { '80/tcp': [{ HostPort: `${PORT + 1}`, HostIp: manager.host }] },
    },
  }
  await api(manager.socket, 'POST', '/containers/create?name=solo', container)
  await api(manager.socket, 'POST', '/containers/solo/start')
  const note = join(swarm.directory, 'note')
  await writeFile(note, 'copied\n')
  await cli(`cp ${note} solo:/tmp/note`)
  await cli('exec solo sh -c', 'echo inside >>/tmp/note')
  await api(manager.socket, 'POST', '/containers/solo/restart?t=0')
  t.regex(await untilServed(PORT + 1), /solo-1/)
  await cli(`cp solo:/tmp/note ${note}`)
  t.is(await readFile(note, 'utf8'), 'copied\ninside\n')
  t.regex(JSON.stringify(await api(manager.socket, 'GET', '/containers/solo/top')), /"httpd"/)

  const refused = (path: string, body: object, message: RegExp): Promise<unknown> =>
    t.throwsAsync(api(manager.socket, 'POST', path, body), { message })
  await refused('/networks/bridge/disconnect', { Container: 'solo' }, /only while it is stopped/)
  await refused('/containers/solo/update', { CpuShares: 2 }, /cannot change the limits/)
  const sidecar = { Image: IMAGE, HostConfig: { PidMode: 'container:solo' } }
  await api(manager.socket, 'POST', '/containers/create?name=sidecar', sidecar)
  await refused('/containers/sidecar/start', {}, /cannot join its namespaces/)
  await api(manager.socket, 'DELETE', '/containers/solo?force=1')
})

withGvisor(
  'a sandbox is adopted after its daemon is killed, and ends with its lease',
  async (t) => {
    const flags = '--label skein.runtime=gvisor --label skein.partition=single:8s'
    const health = '--health-cmd true --health-interval 1s'
    await cli(`service create --detach --name leased ${flags} ${health} ${IMAGE}`)
    const [[leased], before] = await Promise.all([untilTasks('leased'), untilTasks('boxed')])
    await manager.kill('SIGKILL')
    await until('the keeper to kill the sandbox', () =>
      Promise.resolve(!existsSync(`/proc/${leased}`)),
    )
    await manager.start()
    await untilOutput('boxed', 'ls /data /scratch', /a[^]*\bb\b/)
    t.deepEqual(await untilTasks('boxed'), before)
  },
)
