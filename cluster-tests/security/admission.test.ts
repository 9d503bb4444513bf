/** Checks the admission rules of docs/reference/policy.md on a manager and a worker. */
import { existsSync, mkdirSync, readFileSync, readlinkSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import ava from 'ava'
import { parse } from 'yaml'
import { ROOT, SKEIN, api, run, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { admittedPath } from '../../src/policy/admission/admitted-file.ts'
import { busyboxLayer, docker, dockerOk, sourceFolder } from '../builds/fixture.ts'
import { TestSwarm, type TaskJson } from '../harness/swarm.ts'

const NEEDS = ['root', 'overlays', 'busybox', 'docker'] as const
const test = testRequiring(...NEEDS).serial

const SLEEP = ['/bin/sleep', '600']
const EXIT = ['/bin/sh', '-c', ':']
const PASSWD = 'root:x:0:0::/:\nadmin:x:0:0::/:\napp:x:1000:1000::/:\n'
const SIGNED_DEFAULTS = { User: '1000', WorkingDir: '/bin', StopSignal: 'SIGKILL' }

const swarm = new TestSwarm(2, 236)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
let started: Promise<void> | undefined

ava.after.always(() => swarm[Symbol.asyncDispose]())

async function start(): Promise<void> {
  await swarm.start()
  await swarm.form(1)
  const users = buildTar([
    { path: 'etc/', type: 'directory', mode: 0o755 },
    { path: 'etc/passwd', mode: 0o644, content: Buffer.from(PASSWD) },
  ])
  const names = ['app:1', 'registry.example.com/app:1', 'registry.example.com.evil/app:1']
  const folder = sourceFolder(manager, {
    'app.tar': dockerArchive(names, [busyboxLayer(), users]),
    'signed.tar': dockerArchive(['app:signed'], [busyboxLayer()], { config: SIGNED_DEFAULTS }),
  })
  for (const node of swarm.daemons) {
    for (const file of ['app.tar', 'signed.tar'])
      await dockerOk(node, 'load', '-i', join(folder, file))
  }
}

/** Removes all services and applies the rules. Resolves when the worker has them too. */
async function prepare(admission?: object): Promise<void> {
  await (started ??= start())
  for (const { ID } of (await api(manager.socket, 'GET', '/services')) as { ID: string }[]) {
    await api(manager.socket, 'DELETE', `/services/${ID}`)
  }
  if (admission !== undefined) await applyRules(admission)
}

let barriers = 0

async function applyRules(admission: object): Promise<void> {
  await api(manager.socket, 'POST', '/skein/policy', { admission })
  // A worker shows attachable networks, and this one follows the policy in the log.
  const Name = `barrier${barriers++}`
  await api(manager.socket, 'POST', '/networks/create', {
    Name,
    Driver: 'overlay',
    Attachable: true,
  })
  await until('the worker has the policy', () => api(worker.socket, 'GET', `/networks/${Name}`))
}

function createService(name: string, ...args: readonly string[]): ReturnType<typeof skein> {
  const options = ['--detach', '--name', name, '--stop-signal', 'KILL', '--restart-delay', '0s']
  return skein(manager, 'service', 'create', ...options, ...args, ...SLEEP)
}

function runContainer(node: Daemon, ...args: readonly string[]): ReturnType<typeof docker> {
  const network = args.includes('--network') ? [] : ['--network', 'none']
  return docker(node, 'run', ...network, ...args)
}

async function tasksOf(service: string): Promise<TaskJson[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
  return (await api(manager.socket, 'GET', `/tasks?filters=${filters}`)) as TaskJson[]
}

function untilRunning(service: string, count: number): Promise<boolean> {
  return until(`${count} tasks of ${service} run`, async () => {
    return (
      (await tasksOf(service)).filter(({ Status }) => Status.State === 'running').length === count
    )
  })
}

function untilRejected(service: string): Promise<string> {
  return until(`a task of ${service} is rejected`, async () => {
    return (await tasksOf(service)).find(({ Status }) => Status.State === 'rejected')?.Status.Err
  })
}

function untilNewPid(node: Daemon, earlier: readonly number[]): Promise<number> {
  return until('the task restarts', () => {
    return Promise.resolve(swarm.containerPids([node]).find((pid) => !earlier.includes(pid)))
  })
}

test('a task from before the policy keeps restarting on its node, but cannot move or multiply (long)', async (t) => {
  await prepare()
  await dockerOk(
    manager,
    'swarm',
    'update',
    '--task-history-limit',
    '0',
    '--dispatcher-heartbeat',
    '60s',
  )
  await dockerOk(manager, 'node', 'update', '--availability', 'pause', 'n1')
  await createService('old', '--env', 'A=1', '--replicas', '2', 'app:1')
  await untilRunning('old', 2)
  t.false(existsSync(admittedPath(worker.dataDirectory)))

  await applyRules({ 'root-user': 'enforce', signatures: 'enforce' })
  t.regex((await docker(manager, 'service', 'scale', '-d', 'old=3')).output, /refused by policy/)
  t.regex((await docker(manager, 'service', 'update', '-d', '--force', 'old')).output, /refused by/)
  t.regex(
    await skein(manager, 'service', 'scale', '-d', 'old=1').then(({ stderr }) => stderr),
    /violates policy/,
  )
  await until('one task is left', () => Promise.resolve(swarm.containerPids().length === 1))

  const first = swarm.containerPids()
  await manager.kill('SIGTERM')
  await swarm.cutPower(worker)
  await worker.start()
  const second = await untilNewPid(worker, first)
  process.kill(second, 'SIGKILL')
  await untilNewPid(worker, [...first, second])
  t.regex((await runContainer(worker, 'app:1', ...EXIT)).output, /rule "root-user"/)

  await manager.start()
  await swarm.leader([manager])
  await dockerOk(manager, 'swarm', 'update', '--task-history-limit', '5')
  await dockerOk(manager, 'node', 'update', '--availability', 'active', 'n1')
  await dockerOk(manager, 'node', 'update', '--availability', 'drain', 'n2')
  t.regex(await untilRejected('old'), /rule "root-user".*the image's default user/)
  // The worker may report its own restarts only now, so that they are briefly the latest.
  for (const command of [['explain', 'old'], ['status']]) {
    await until(`${command[0]} to name the rule`, async () => {
      return (await skein(manager, ...command)).stdout.includes('root-user')
    })
  }

  await dockerOk(manager, 'node', 'update', '--availability', 'active', 'n2')
  await dockerOk(manager, 'node', 'update', '--availability', 'pause', 'n1')
  await untilRunning('old', 1)
  await dockerOk(manager, 'node', 'update', '--availability', 'active', 'n1')
})

/** `allowed` and `refused` are arguments for both `service create` and `docker run`. */
interface RuleCase {
  readonly rule: string
  readonly only?: 'services' | 'containers'
  /** The rule's value in a policy file. */
  readonly setting: string
  readonly allowed: string
  readonly refused: string
}

/** The image `app:1` runs as root, and only `app:signed` is signed. */
const CASES: readonly RuleCase[] = [
  { rule: 'signatures', setting: 'enforce', allowed: 'app:signed', refused: 'app:1' },
  {
    rule: 'registries',
    setting: '{allow: [registry.example.com]}',
    allowed: 'registry.example.com/app:1',
    refused: 'registry.example.com.evil/app:1',
  },
  { rule: 'privileged', setting: 'enforce', allowed: 'app:1', refused: '--privileged app:1' },
  { rule: 'devices', setting: 'enforce', allowed: 'app:1', refused: '--device /dev/zero app:1' },
  {
    rule: 'host-network',
    setting: 'enforce',
    allowed: '--network none app:1',
    refused: '--network host app:1',
  },
  {
    rule: 'capabilities',
    setting: '{allow: [SYS_NICE]}',
    allowed: '--cap-add SYS_NICE app:1',
    refused: '--cap-add SYS_ADMIN app:1',
  },
  { rule: 'root-user', setting: 'enforce', allowed: '--user 1000 app:1', refused: 'app:1' },
  {
    rule: 'bind-mounts',
    setting: '{allow: [/usr/share]}',
    allowed: '--mount type=bind,src=/usr/share,dst=/data,readonly app:1',
    refused: '--mount type=bind,src=/etc,dst=/data,readonly app:1',
  },
  {
    rule: 'limits',
    only: 'services',
    setting: '{require: [memory]}',
    allowed: '--limit-memory 64m app:1',
    refused: 'app:1',
  },
  {
    rule: 'limits',
    only: 'containers',
    setting: '{require: [memory]}',
    allowed: '--memory 64m app:1',
    refused: 'app:1',
  },
]

test('every rule is in the table of the reference, and has a case', (t) => {
  const page = readFileSync(join(ROOT, 'docs/reference/policy.md'), 'utf8')
  const section = page.split(/^#+ /m).find((text) => text.startsWith('Admission rules')) ?? ''
  const documented = section.match(/(?<=^\| `)[a-z-]+(?=` \|)/gm) ?? []
  t.is(documented.length, 9)
  t.deepEqual(new Set(documented), new Set(CASES.map(({ rule }) => rule)))
})

for (const { rule, only, setting, allowed, refused } of CASES) {
  test(`${rule} allows "${allowed}" and refuses "${refused}" for ${only ?? 'services and containers'}`, async (t) => {
    await prepare()
    if (rule === 'signatures') await signImage()
    await applyRules({ [rule]: parse(setting) as unknown })
    const attempt = (name: string, args: readonly string[]): ReturnType<typeof skein>[] => [
      ...(only === 'containers' ? [] : [createService(name, '--mode', 'global', ...args)]),
      ...(only === 'services' ? [] : swarm.daemons).map((node) =>
        runContainer(node, '--rm', ...args, ...EXIT),
      ),
    ]
    const [good, bad] = [attempt('good', allowed.split(' ')), attempt('bad', refused.split(' '))]
    for (const { code, stderr } of await Promise.all(good)) t.is(code, 0, stderr)
    for (const { code, stderr } of await Promise.all(bad)) {
      t.not(code, 0)
      t.regex(stderr, new RegExp(`refused by policy rule "${rule}": \\S+: .+; .+`))
    }
    if (only !== 'containers') await untilRunning('good', 2)
  })
}

async function signImage(): Promise<void> {
  const env = { SKEIN_TRUST_DIR: join(swarm.directory, 'trust') }
  for (const args of [['init'], ['sign', 'app:signed']]) {
    const { code, stderr } = await run(
      SKEIN,
      ['--host', `unix://${manager.socket}`, 'trust', ...args],
      { env },
    )
    if (code !== 0) throw new Error(stderr)
  }
}

test("an empty user, directory or stop signal means the image's", async (t) => {
  await prepare({ 'root-user': 'enforce' })
  const empty = ['--user', '', '--workdir', '', '--stop-signal', '', '--stop-grace-period', '1h']
  await skeinOk(
    manager,
    'service',
    'create',
    '-d',
    '--name',
    'empty',
    ...empty,
    'app:signed',
    ...SLEEP,
  )
  await untilRunning('empty', 1)
  const [task] = await tasksOf('empty')
  const directory = `/proc/${task?.Status.ContainerStatus?.PID}`
  t.regex(readFileSync(`${directory}/status`, 'utf8'), /^Uid:\s1000\s/m)
  t.regex(readlinkSync(`${directory}/cwd`), /\/bin$/)
  await prepare()
  await until('the task has stopped', () => Promise.resolve(!existsSync(`${directory}/cwd`)))
})

test('a node refuses what only it can see: a name for root, a link and a volume that binds', async (t) => {
  const allowed = join(swarm.directory, 'allowed')
  const [data, outside] = [join(allowed, 'data'), join(swarm.directory, 'outside')]
  for (const path of [data, outside]) mkdirSync(path, { recursive: true })
  await prepare({ 'root-user': 'enforce', 'bind-mounts': { allow: [allowed] } })
  await dockerOk(
    worker,
    'volume',
    'create',
    '-o',
    'type=none',
    '-o',
    'o=bind',
    '-o',
    `device=${outside}`,
    'hidden',
  )
  const onWorker = ['--constraint', 'node.role==worker', '--user', 'app']
  const bind = ['--mount', `type=bind,src=${data},dst=/data`]
  await Promise.all([
    createService('named', '--user', 'admin', 'app:1'),
    createService('volume', ...onWorker, '--mount', 'src=hidden,dst=/data', 'app:1'),
    createService('link', ...onWorker, ...bind, 'app:1'),
    runContainer(
      worker,
      '-d',
      '--name',
      'link',
      '--restart',
      'always',
      '-u',
      'app',
      ...bind,
      'app:1',
      ...SLEEP,
    ),
  ])
  t.regex(await untilRejected('named'), /"admin", whose user ID is 0/)
  t.regex(await untilRejected('volume'), /outside through a volume is not allowed/)
  await untilRunning('link', 1)

  const [task] = await tasksOf('link')
  const pid = await dockerOk(
    worker,
    'inspect',
    '--type',
    'container',
    '-f',
    '{{.State.Pid}}',
    'link',
  )
  rmSync(data, { recursive: true })
  symlinkSync(outside, data)
  for (const id of [task?.Status.ContainerStatus?.PID, pid])
    process.kill(Number(id) || Number.NaN, 'SIGKILL')
  t.regex(await untilRejected('link'), /which leads to .*outside on this node/)
  await until('the container fails to restart', () => {
    return Promise.resolve(/container \\"link\\" is refused.*which leads to/.test(swarm.logs()))
  })
  await dockerOk(worker, 'rm', '-f', 'link')
})

test('an older container keeps running, but cannot be started again or lend its access', async (t) => {
  await prepare({ devices: 'warn' })
  const options = [
    '--network',
    'host',
    '--pids-limit',
    '50',
    '-v',
    '/etc:/data:ro',
    '--device',
    '/dev/zero',
  ]
  const created = await runContainer(worker, '-d', '--name', 'older', ...options, 'app:1', ...SLEEP)
  t.regex(created.stderr, /WARNING: container "older" violates policy rule "devices"/)
  const rules = { privileged: 'enforce', 'host-network': 'enforce', 'bind-mounts': 'enforce' }
  await applyRules({ ...rules, 'root-user': 'enforce', limits: { require: ['pids'] } })
  const create = ['create', '-u', '1000', '--pids-limit', '50']
  const refusals = [
    ['host-network', 'restart', 'older'],
    ['host-network', 'update', '--restart', 'always', 'older'],
    ['limits', 'update', '--pids-limit', '-1', 'older'],
    ['privileged', 'exec', '--privileged', 'older', ...EXIT],
    ['root-user', 'exec', '-u', 'admin', 'older', ...EXIT],
    ['host-network', ...create, '--network', 'container:older', 'app:1', ...EXIT],
    ['bind-mounts', ...create, '--volumes-from', 'older', 'app:1', ...EXIT],
    ['privileged', ...create, '--pid', 'host', 'app:1', ...EXIT],
    ['privileged', ...create, '--security-opt', 'systempaths=unconfined', 'app:1', ...EXIT],
  ]
  for (const [rule = '', ...args] of refusals) {
    t.regex(
      (await docker(worker, ...args)).stderr,
      new RegExp(`refused by policy[^]*"${rule}"`),
      args.join(' '),
    )
  }
  await dockerOk(worker, 'exec', '-u', 'app', 'older', ...EXIT)
  await applyRules({ 'root-user': 'warn', 'host-network': 'enforce' })
  t.regex(
    (await docker(worker, 'exec', '-u', '0', 'older', ...EXIT)).stderr,
    /WARNING: .*root-user/,
  )
  await dockerOk(worker, 'kill', 'older')
  await dockerOk(worker, 'wait', 'older')
  t.regex((await docker(worker, 'start', 'older')).stderr, /rule "host-network"/)
  await until('the audit log has the refusal', async () => {
    return /older.*host-network/.test(await skeinOk(manager, 'audit'))
  })
})

testRequiring(...NEEDS, 'buildah').serial(
  'a build needs allowed images and no host network',
  async (t) => {
    await prepare({ registries: { allow: ['registry.example.com'] }, 'host-network': 'enforce' })
    const build = async (steps: string, ...options: readonly string[]): Promise<string> => {
      const folder = sourceFolder(worker, {
        Dockerfile: `FROM registry.example.com/app:1\n${steps}`,
      })
      return (await docker(worker, 'build', ...options, folder)).output
    }
    t.regex(await build('COPY --from=app:1 /etc /etc'), /line 2: .*rule "registries": COPY/)
    t.regex(await build('RUN --mount=from=app:1,target=/app :'), /line 2: .*rule "registries": RUN/)
    t.regex(await build('RUN :'), /rule "host-network".*build with --network none/)
    t.regex(await build('RUN :', '--network', 'none'), /Successfully built/)
    await applyRules({ signatures: 'enforce' })
    t.regex(await build(''), /line 1: .*rule "signatures": FROM/)
  },
)
