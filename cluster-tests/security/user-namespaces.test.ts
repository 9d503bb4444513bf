/** Checks user namespaces on two nodes, of which only the second has `--userns-remap`. */
import { execFileSync } from 'node:child_process'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, api, skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'
import { missingUserNamespaces } from '../../src/runtime/testing/remapped-fixture.ts'
import { findIdMapping } from '../../src/runtime/userns/subordinate-ids.ts'
import { docker } from '../harness/docker.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

const missing =
  firstMissing('namespaces', 'nftables') ??
  missingUserNamespaces() ??
  (await findMissingContainerSupport())
const remapTest = testUnless(missing).serial
const dockerTest = testUnless(missing ?? firstMissing('docker')).serial

const program = { command: [SKEIN], flags: ['--userns-remap', 'default'] }
const rootUid = (await findIdMapping('default')).uids[0]?.hostID

let hosts: TestHosts
let swarm: HostSwarm
let plain: Daemon
let remapping: Daemon

const SLEEP = ['--entrypoint', 'sleep', IMAGE, '600']

test.before(async () => {
  if (missing !== undefined) return
  hosts = new TestHosts('uns', '10.147.0', 2)
  swarm = new HostSwarm(hosts, 2, [{}, { program }])
  plain = swarm.node(0)
  remapping = swarm.node(1)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
})
test.after.always(async () => {
  if (missing !== undefined) return
  await swarm[Symbol.asyncDispose]()
  hosts[Symbol.dispose]()
})

/** Returns the host's user ID of a container's main process. */
async function hostUid(daemon: Daemon, container: string): Promise<number> {
  const json = await api(daemon.socket, 'GET', `/containers/${container}/json`)
  return statSync(`/proc/${(json as { State: { Pid: number } }).State.Pid}`).uid
}

/** Returns the ID of the service's container on the node. */
function containerOf(daemon: Daemon, service: string): Promise<string> {
  return until(`${service} is running`, async () => {
    const all = await api(daemon.socket, 'GET', '/containers/json')
    return (all as { Id: string; Names: string[] }[]).find(({ Names }) =>
      Names[0]?.startsWith(`/${service}.`),
    )?.Id
  })
}

function shell(daemon: Daemon, container: string, script: string): Promise<string> {
  return skeinOk(daemon, 'exec', container, 'sh', '-c', script)
}

function file(name: string, content: string): string {
  const path = join(swarm.directory, name)
  writeFileSync(path, content)
  return path
}

remapTest('root in a task with a volume and a secret is not root on the host', async (t) => {
  await skeinOk(plain, 'secret', 'create', 'key', file('key', 'hush'))
  const flags =
    '--detach --name db --userns remap --constraint node.hostname==n1 --stop-grace-period 0s ' +
    '--mount src=data,dst=/data --secret src=key,uid=7,mode=0400 -p 8080:80'
  const check = ['--health-cmd', 'test -O /data', '--health-interval', '200ms']
  await skeinOk(plain, 'service', 'create', ...flags.split(' '), ...check, IMAGE)
  const first = await containerOf(plain, 'db')
  t.is(await hostUid(plain, first), rootUid ?? -1)
  t.not(rootUid, 0)
  const script = 'id -u; cat /run/secrets/key >>/data/copy; stat -c %u /run/secrets/key /data/copy'
  t.is(await shell(plain, first, script), '0\n7\n0')
  const get = ['busybox', 'timeout', '2', 'busybox', 'wget', '-qO-', 'http://10.147.0.1:8080/']
  t.truthy(await until('the port responds', () => Promise.resolve(hosts.run(1, ...get))))

  await plain.restart()
  t.is(await containerOf(plain, 'db'), first)
  t.is(await shell(plain, first, script), '0\n7\n0')

  await skeinOk(plain, 'service', 'update', '--detach', '--userns', 'host', 'db')
  const second = await until('the task is replaced', async () => {
    const id = await containerOf(plain, 'db')
    return id !== first && id
  })
  t.is(await hostUid(plain, second), 0)
  t.is(await shell(plain, second, 'stat -c %u /data/copy; cat /data/copy'), '0\nhushhush')
  t.false(readFileSync('/proc/mounts', 'utf8').includes(first))
  await skeinOk(plain, 'service', 'rm', 'db')
})

remapTest('a node that remaps by default takes only tasks that allow it', async (t) => {
  t.regex(JSON.stringify(await api(remapping.socket, 'GET', '/info')), /"name=userns"/)
  t.notRegex(JSON.stringify(await api(plain.socket, 'GET', '/info')), /"name=userns"/)
  const refused = await skein(plain, 'service', 'create', '--userns=remap', '--network=host', IMAGE)
  t.regex(refused.stderr, /the host's network cannot be used in a user namespace; .*--userns=host/)

  const deploy = { placement: { constraints: ['node.hostname==n2'] } }
  const service = { image: IMAGE, entrypoint: ['sleep', '600'], stop_grace_period: '0s', deploy }
  const services = {
    plain: service,
    out: { ...service, userns_mode: 'host' },
    open: { ...service, networks: ['host'] },
  }
  const stack = JSON.stringify({ services, networks: { host: { external: true } } })
  await skeinOk(plain, 'stack', 'deploy', '--detach', '-c', file('s.yml', stack), 's')
  t.is(await hostUid(remapping, await containerOf(remapping, 's_plain')), rootUid ?? -1)
  t.is(await hostUid(remapping, await containerOf(remapping, 's_out')), 0)
  const { stdout } = await skein(plain, 'explain', 's_open')
  t.regex(stdout, /remaps users by default: the host's network/)
  await skeinOk(plain, 'stack', 'rm', 's')
})

async function dockerOk(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await docker(remapping, ...args)
  if (code !== 0) throw new Error(`docker ${args.join(' ')}: ${stderr}`)
  return stdout
}

dockerTest('cp, diff, commit, export and restart keep the container’s owners', async (t) => {
  await dockerOk('run', '-d', '--name', 'box', '-v', 'files:/data', ...SLEEP)
  t.is(await hostUid(remapping, 'box'), rootUid ?? -1)
  await dockerOk('exec', 'box', 'sh', '-c', 'touch /own; chown 12:34 /own')
  t.regex(await dockerOk('diff', 'box'), /^A \/own$/m)
  const note = file('note', 'text')
  await dockerOk('cp', note, 'box:/running')
  await dockerOk('cp', note, 'box:/data/running')
  const header = await dockerOk('cp', 'box:/own', '-')
  t.true(header.includes(['0000014', '0000042'].join('\0')), 'the owner, in octal')
  const archive = join(swarm.directory, 'box.tar')
  await dockerOk('export', '-o', archive, 'box')
  const listing = execFileSync('tar', ['--numeric-owner', '-tvf', archive], { encoding: 'utf8' })
  t.deepEqual(new Set(listing.match(/ \d+\/\d+ /g)), new Set([' 0/0 ', ' 12/34 ']))
  await dockerOk('commit', 'box', 'saved')
  const show = ['--rm', '--userns=host', '--entrypoint=stat', 'saved', '-c', '%u:%g']
  t.is(await dockerOk('run', ...show, '/own', '/running'), '12:34\n0:0\n')

  await dockerOk('kill', 'box')
  await dockerOk('cp', note, 'box:/data/stopped')
  await dockerOk('start', 'box')
  t.is(await hostUid(remapping, 'box'), rootUid ?? -1)
  const owners = 'stat -c %u:%g /own /running /data/running /data/stopped'
  t.is(await dockerOk('exec', 'box', 'sh', '-c', owners), '12:34\n0:0\n0:0\n0:0\n')
})

remapTest('a container that joins an IPC namespace shares its /dev/shm', async (t) => {
  for (const mode of ['host', 'remap']) {
    await skeinOk(plain, 'run', '-d', '--name', mode, '--userns', mode, ...SLEEP)
    await shell(plain, mode, 'echo first >/dev/shm/note')
    const flags = ['--userns', mode, `--ipc=container:${mode}`, `--network=container:${mode}`]
    const append = ['--entrypoint=sh', IMAGE, '-c', 'echo second >>/dev/shm/note']
    await skeinOk(plain, 'run', '--rm', ...flags, ...append)
    t.is(await shell(plain, mode, 'cat /dev/shm/note'), 'first\nsecond', mode)
    await skeinOk(plain, 'rm', '-f', mode)
  }
})

dockerTest('a container can share the namespaces of another, but not the host’s', async (t) => {
  const run = (...flags: string[]) =>
    docker(remapping, 'run', '--rm', ...flags, '--entrypoint=cat', IMAGE, '/proc/1/cmdline')
  const shared = await run('--network=container:box', '--pid=container:box')
  t.like(shared, { stderr: '', stdout: 'sleep\u0000600\0' })
  t.regex((await run('--pid=container:box')).stderr, /add --network container:NAME/)
  for (const flag of ['--privileged', '--network=host', '--pid=host', '--ipc=host']) {
    t.regex((await run(flag)).stderr, /cannot be used in a user namespace; .*--userns=host/, flag)
  }
  t.is((await run('--network=host', '--userns=host')).code, 0)
  await dockerOk('rm', '-f', 'box')
})
