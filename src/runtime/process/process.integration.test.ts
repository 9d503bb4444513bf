import { existsSync, mkdirSync } from 'node:fs'
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { systemClock } from '../../base/clock.ts'
import { errorText } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { atEveryStep } from '../../base/testing/file-races.ts'
import { firstMissing, testUnless, type MissingPrerequisite } from '../../base/testing/needs.ts'
import { copyLayers } from '../../image/storage/layer-copy.ts'
import { chooseExecutor, type ChooseOptions } from '../choose-executor.ts'
import { findTool } from '../../host/find-tool.ts'
import { runTool } from '../../host/run-command.ts'
import { runProbe } from '../shared/probe-run.ts'
import {
  executorConformance,
  readOutput,
  runTask,
  startTask,
  untilOutput,
  type ExecutorFixture,
} from '../testing/executor-conformance.ts'
import { makeRootfs } from '../testing/rootfs.ts'
import { subpathConformance } from '../testing/subpath-conformance.ts'
import { testPlan } from '../testing/test-plans.ts'
import { operationsConformance } from '../testing/operations-conformance.ts'
import { canMount, launchScript, quote, type ProcessMode } from './launch-script.ts'
import { MountedRoot } from './mounted-root.ts'
import { ProcessExecutor } from './process-executor.ts'
import { requireCapability } from '../classes/runtimes.ts'

const dataDirectory = await mkdtemp(join(tmpdir(), 'skein-agent-process-'))
const rootfs = join(dataDirectory, 'rootfs')
const components = { clock: systemClock, random: systemRandom, log: silentLogger, copyLayers }
const [nsenter = '', proot = '', busybox = ''] = ['nsenter', 'proot', 'busybox'].map((name) =>
  findTool(name),
)
const tools = { nsenter, proot, busybox }
const volumesDirectory = join(dataDirectory, 'volumes')
const fixtures = new Map<ProcessMode, ExecutorFixture>()

const rootfsMissing = firstMissing('busybox')
if (rootfsMissing === undefined) {
  await mkdir(rootfs)
  await makeRootfs(rootfs)
}

const isRoot = process.getuid?.() === 0
const MODES: readonly ProcessMode[] = isRoot
  ? ['chroot', 'copy', 'proot']
  : ['user-chroot', 'proot']

/** Returns the reason why `mode` does not work on this host, if any. */
async function probeMode(mode: ProcessMode): Promise<MissingPrerequisite | undefined> {
  if (rootfsMissing !== undefined) return rootfsMissing
  if (mode === 'proot' && proot === '') return { need: mode, reason: 'it is not installed' }
  const options = { mode, tools, volumesDirectory, reason: '', hasScopes: false }
  const executor = new ProcessExecutor(components, options)
  try {
    await runProbe(executor, { random: systemRandom }, dataDirectory)
  } catch (error) {
    // `copy` needs nothing but root, so a failure is a bug and not a missing prerequisite.
    if (mode === 'copy') throw error
    return { need: mode, reason: errorText(error) }
  }
  fixtures.set(mode, { executor, dataDirectory, rootfs })
  return undefined
}

const missingByMode = new Map<ProcessMode, MissingPrerequisite | undefined>()
for (const mode of MODES) missingByMode.set(mode, await probeMode(mode))

test.after.always(() => rm(dataDirectory, { recursive: true, force: true }))

for (const [mode, prerequisite] of missingByMode) {
  const modeTest = testUnless(prerequisite)
  const modeFixture = (): ExecutorFixture => fixtures.get(mode) ?? throwNoExecutor()
  // A process gets a resolv.conf only if its image has one.
  executorConformance(modeTest, `process/${mode}`, modeFixture, ['resolv.conf'])
  operationsConformance(modeTest, `process/${mode}`, modeFixture)
  if (canMount(mode)) subpathConformance(modeTest, `process/${mode}`, modeFixture)

  modeTest(`${mode}: a process sees its image’s files and not the host’s`, async (t) => {
    const fixture = modeFixture()
    await writeFile(join(dataDirectory, 'secret'), 'host')
    const script = `cat /etc/passwd | wc -l; cat ${dataDirectory}/secret 2>/dev/null; echo $?`
    const { output } = await runTask(t, fixture, { script })
    t.deepEqual(output, ['stdout:2', 'stdout:1'])
  })

  modeTest(
    `${mode}: the environment reaches the task, but does not affect host programs`,
    async (t) => {
      const fixture = modeFixture()
      // The host's loader would complain about the library; the image's busybox is static.
      const env = ['LD_PRELOAD=/missing.so', 'PATH=/nowhere']
      const script = 'echo "$LD_PRELOAD $PATH"'
      const expected = '/missing.so /nowhere'
      const { directory } = await startTask(t, fixture, {
        container: { Command: ['/bin/sh', '-c', `${script}; /bin/sleep 600`] },
        env,
      })
      await untilOutput(directory, expected)
      t.deepEqual(await readOutput(directory), [`stdout:${expected}`])
      const request = { argv: ['/bin/sh', '-c', script], isPrivileged: false } as const
      const terminal = { rows: 24, columns: 80 }
      for (const [added, printed] of [
        [[], expected],
        [['LD_PRELOAD'], ' /nowhere'],
      ] as const) {
        const operations = requireCapability(fixture.executor, 'exec')
        const program = await operations.exec(directory, {
          ...request,
          env: added,
          streams: 'output',
          terminal,
        })
        t.is(await text(program.output), `${printed}\r\n`)
      }
    },
  )

  modeTest(`${mode}: LD_PRELOAD is rejected if the image has no env program`, async (t) => {
    const fixture = { ...modeFixture(), rootfs: await mkdtemp(join(dataDirectory, 'empty-')) }
    await t.throwsAsync(startTask(t, fixture, { script: 'true', env: ['LD_PRELOAD=/a.so'] }), {
      code: 'INVALID_ARGUMENT',
      message: /^variable LD_PRELOAD: .* add \/usr\/bin\/env to the image/,
    })
  })

  modeTest(`${mode}: a task’s writes do not change its image`, async (t) => {
    const fixture = modeFixture()
    const script = 'echo changed >/etc/passwd; rm /etc/group; cat /etc/passwd'
    const { output } = await runTask(t, fixture, { script })
    t.deepEqual(output, ['stdout:changed'])
    t.regex(await readFile(join(rootfs, 'etc/passwd'), 'utf8'), /^root:/)
  })

  modeTest(`${mode}: devices, /dev/stdout and /dev/stderr work`, async (t) => {
    const fixture = modeFixture()
    const script = `echo gone >/dev/null; head -c 3 /dev/zero | wc -c; head -c 5 /dev/urandom | wc -c
      echo out >>/dev/stdout; echo err >>/dev/stderr; sleep 0.2`
    const { output } = await runTask(t, fixture, { script })
    t.deepEqual(output.toSorted(), ['stderr:err', 'stdout:3', 'stdout:5', 'stdout:out'])
  })

  modeTest(
    `${mode}: a symlink in the working directory is resolved inside the image`,
    async (t) => {
      const fixture = modeFixture()
      const script = 'pwd; ls; sleep 600'
      const container = { Dir: '/link/made' }
      const plan = await startTask(t, fixture, { script, container, check: 'pwd; ls' })
      await writeFile(join(dataDirectory, 'secret'), 'host')
      const signal = timeoutSignal()
      const { output } = await requireCapability(fixture.executor, 'exec').check(plan.directory, {
        timeoutMs: 10_000,
        signal,
      })
      t.is(output, '/etc/made\n')
      t.false(existsSync('/etc/made'))
    },
  )

  modeTest(
    `${mode}: target ports become loopback ports that are passed to the process and reported`,
    async (t) => {
      const fixture = modeFixture()
      const script = 'echo "$PORT $SKEIN_PORT_80 $SKEIN_PORT_443"; echo up; sleep 600'
      const plan = await startTask(t, fixture, { script, targetPorts: [80, 443] })
      await untilOutput(plan.directory, 'up')
      const presence = await fixture.executor.inspect(plan.directory)
      const ports = presence.state === 'running' ? (presence.ports ?? []) : []
      t.deepEqual(
        ports.map((port) => port.targetPort),
        [80, 443],
      )
      const [first, second] = ports.map((port) => port.hostPort)
      const output = await readFile(join(plan.directory, 'stdout.log'), 'utf8')
      t.is(output, `${first} ${first} ${second}\nup\n`)
    },
  )

  modeTest(`${mode}: stopping a task kills all its child processes`, async (t) => {
    const fixture = modeFixture()
    const script = 'sleep 601 & echo "child $!"; echo up; wait'
    const plan = await startTask(t, fixture, { script })
    await untilOutput(plan.directory, 'up')
    const output = await readFile(join(plan.directory, 'stdout.log'), 'utf8')
    const child = /child (\d+)/.exec(output)?.[1] ?? '0'
    await fixture.executor.stop(plan.directory, { signalName: 'SIGTERM', graceMs: 5_000 })
    await untilExited(t, child)
  })

  modeTest(`${mode}: releasing a short-lived task kills its background processes`, async (t) => {
    const fixture = modeFixture()
    const plan = await startTask(t, fixture, { script: 'sleep 602 & echo "$!"' })
    await fixture.executor.wait(plan.directory, { signal: timeoutSignal() })
    const child = (await readFile(join(plan.directory, 'stdout.log'), 'utf8')).trim()
    await fixture.executor.release(plan.directory)
    await untilExited(t, child)
  })
}

async function untilExited(t: ExecutionContext, pid: string): Promise<void> {
  const state = (): Promise<string> => readFile(`/proc/${pid}/stat`, 'utf8').catch(() => 'gone Z ')
  await until(async () => / [ZX] /.test(await state()))
  t.pass()
}

const mountingFixture = fixtures.get('chroot') ?? fixtures.get('user-chroot')
const testWithMounts = testUnless(
  mountingFixture === undefined ? [...missingByMode.values()][0] : undefined,
)

testWithMounts('working directory, user and mounts are applied as specified', async (t) => {
  const source = join(dataDirectory, 'shared')
  await mkdir(source, { recursive: true })
  await writeFile(join(source, 'word'), 'hello\n')
  const bind = { Type: 'bind' as const, Source: source, ReadOnly: true }
  const { output } = await runTask(t, mountingFixture ?? throwNoExecutor(), {
    script: 'pwd; cat /shared/word; touch /shared/x 2>/dev/null; echo $?; cat /etc/within/word',
    container: {
      Dir: '/var',
      Mounts: [
        { ...bind, Target: '/shared' },
        { ...bind, Target: '/link/within' },
      ],
    },
  })
  t.deepEqual(output, ['stdout:/var', 'stdout:hello', 'stdout:1', 'stdout:hello'])
  t.false(existsSync('/etc/within'), 'a symlink in the image does not redirect a mount to the host')
})

testWithMounts('files and tmpfs are mounted, and a missing subpath is reported', async (t) => {
  const Source = join(dataDirectory, 'word')
  await writeFile(Source, 'hello\n')
  const Mounts = [
    { Type: 'bind' as const, Source, Target: '/new/deep/word', ReadOnly: true },
    { Type: 'tmpfs' as const, Target: '/new' },
  ]
  const script = 'cat /new/deep/word; stat -f -c %T /new; touch /new/deep/word 2>/dev/null; echo $?'
  const { output } = await runTask(t, mountingFixture ?? throwNoExecutor(), {
    script,
    container: { Mounts },
  })
  t.deepEqual(output, ['stdout:hello', 'stdout:tmpfs', 'stdout:1'])
  const subpathMount = {
    Type: 'volume' as const,
    Source: 'empty',
    Target: '/v',
    VolumeOptions: { Subpath: 'x' },
  }
  const attempt = startTask(t, mountingFixture ?? throwNoExecutor(), {
    script,
    container: { Mounts: [subpathMount] },
  })
  await t.throwsAsync(attempt, { message: 'volume "empty" has no directory "x"' })
})

testWithMounts.serial(
  'a mount point in a shared volume is never created on the host',
  async (t) => {
    const mode = isRoot ? 'chroot' : 'user-chroot'
    await atEveryStep(async (tree, race) => {
      const directory = tree.base
      for (const name of ['rootfs', 'upper', 'work', 'empty', 'root/inner']) {
        mkdirSync(join(directory, name))
      }
      using root = await MountedRoot.open({ mode, nsenter, directory, lower: ['empty'] })
      const bind = { type: 'bind', options: [] }
      await root.mount({ ...bind, source: tree.root, destination: '/volume' })
      const before = tree.hostState()
      await race(
        () => root.mount({ ...bind, source: busybox, destination: '/volume/inner/new/file' }),
        () => tree.swap('inner'),
      )
      t.deepEqual(tree.hostState(), before)
    })
  },
)

for (const [problem, damage] of [
  ['is missing', 'rm stdout'],
  ['is a regular file', 'rm stdout && touch stdout'],
]) {
  testWithMounts(`a task’s /dev/stdout works if the host’s ${problem}`, async (t) => {
    const directory = await mkdtemp(join(dataDirectory, 'streams-'))
    for (const name of ['rootfs', 'upper', 'work']) await mkdir(join(directory, name))
    const mode = isRoot ? 'chroot' : 'user-chroot'
    using root = await MountedRoot.open({ mode, nsenter, directory, lower: ['../rootfs'] })
    // This replaces /dev only in the task's namespace.
    const replaceDev = `mount -t tmpfs dev /dev && cd /dev && echo 21 >sensor &&
      ln -s /proc/self/fd fd && ln -s fd/0 stdin && ln -s fd/1 stdout && ln -s fd/2 stderr`
    const onHost = (script: string): Promise<string> => runTool([...root.enter, 'sh', '-c', script])
    await onHost(`${replaceDev} && ${damage}`)
    const listDev = 'stat -c "%N %s" /dev/*'
    const before = await onHost(listDev)
    await root.mountSystem('/etc/hosts')
    const inRoot = [...root.enter, nsenter, `--root=${directory}/rootfs`, '--']
    const script = 'cat /dev/sensor | cat /dev/stdin >/dev/stdout'
    t.is(await runTool([...inRoot, '/bin/sh', '-c', `(${script}) | cat`]), '21\n')
    t.is(await onHost(listDev), before)
  })
}

const copyingFixture = fixtures.get('copy') ?? fixtures.get('proot')
const testWithCopiedRoot = testUnless(
  copyingFixture === undefined ? missingByMode.get('proot') : undefined,
)

testWithCopiedRoot('a copied root rejects mounts and lists them in the error', async (t) => {
  const container = { Mounts: [{ Type: 'tmpfs' as const, Target: '/x' }] }
  const attempt = startTask(t, copyingFixture ?? throwNoExecutor(), { script: 'true', container })
  await t.throwsAsync(attempt, { code: 'INVALID_ARGUMENT', message: /cannot mount anything.*\/x/ })
})

function throwNoExecutor(): never {
  throw new Error('this test requires a working executor')
}

const choose = (options: Partial<ChooseOptions>): ReturnType<typeof chooseExecutor> => {
  const swarm = { nodeId: () => 'process-test', addressPools: () => [] }
  return chooseExecutor(components, { dataDirectory, kind: 'process', swarm, ...options })
}

test('isolation is reported accurately and is never weaker than requested', async (t) => {
  for (const [mode, { executor }] of fixtures) {
    t.is(executor.isolation, mode === 'user-chroot' ? 'chroot' : mode)
  }
  const none = await choose({ isolation: 'container' })
  const needs = mountingFixture === undefined ? 'copy' : 'chroot'
  t.like(none, { name: 'none', isolation: 'none', needs })
  t.like(await choose({}), { name: 'none', needs })
  const plan = await testPlan({ dataDirectory, rootfs }, { script: 'true' })
  const attempt = none.prepare(plan, { signal: timeoutSignal() })
  await t.throwsAsync(attempt, { code: 'UNAVAILABLE', message: /this node cannot run tasks: / })
  const weakest = await choose({ isolation: 'copy' })
  t.not(weakest.isolation, 'none')
  t.is(weakest.needs, undefined)
  const chroot = await choose({ isolation: 'chroot' })
  t.is(chroot.isolation, mountingFixture === undefined ? 'none' : 'chroot')
})

testWithMounts(
  'a node that ran processes before --isolation existed keeps running them',
  async (t) => {
    const older = await mkdtemp(join(tmpdir(), 'skein-agent-older-'))
    t.teardown(() => rm(older, { recursive: true }))
    const task = { id: 'a', status: {}, seenIndex: 1, version: 1, task: { id: 'a' } }
    await mkdir(join(older, 'tasks/a'), { recursive: true })
    await writeFile(join(older, 'tasks/a/task.json'), JSON.stringify(task))
    t.is((await choose({ dataDirectory: older })).name, 'none', 'the task never started')
    await writeFile(join(older, 'tasks/a/stdout.log'), '')
    t.like(await choose({ dataDirectory: older }), { isolation: 'chroot', needs: 'chroot' })
    t.is((await choose({ dataDirectory: older, isolation: 'container' })).name, 'none')
    await writeFile(join(older, 'tasks/a/runtime.log'), '')
    t.is((await choose({ dataDirectory: older })).name, 'none', 'the task was a container')
  },
)

test('every word of a launch script is quoted', (t) => {
  t.is(quote(`it's $HOME`), String.raw`'it'\''s $HOME'`)
  const script = launchScript({
    mode: 'copy',
    tools,
    directory: '/d',
    argv: ['echo', '$(reboot)'],
    env: ['A=`reboot`'],
    cwd: '/it is',
  })
  t.true(script.includes("exec env -i -- 'A=`reboot`' "))
  t.true(script.includes("'--wdns=/it is' '--' 'echo' '$(reboot)'"))
})
