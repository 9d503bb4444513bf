/** Runs the launcher and the daemon's side of a trial against shell scripts as executables. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../base/testing/needs.ts'
import { SYSTEM_PATH } from '../../base/testing/system-path.ts'
import { until } from '../../base/testing/until.ts'
import { readLaunch, type Launch } from './launch.ts'
import { LAUNCHER } from './launcher.ts'
import { LocalInstallation } from './local-installation.ts'
import { trialFiles, type TrialFiles } from './trial-files.ts'

const OLD = '#!/bin/sh\necho old "$@"\n'
const CRASHES = '#!/bin/sh\necho new $SKEIN_ON_TRIAL\nexit 3\n'
/** Runs until its input is closed. */
const WAITS = '#!/bin/sh\necho new $SKEIN_ON_TRIAL\nread -r line\n'
const IGNORES_SIGTERM = "#!/bin/sh\ntrap '' TERM\necho new\nread -r line\n"

const HOUR_MS = 3_600_000

/** A machine that has version 1.0.0 installed, and on which a second lasts 10 ms. */
class TestMachine {
  readonly root = mkdtempSync(join(tmpdir(), 'skein-launcher-'))
  readonly launcher = join(this.root, 'launcher')
  readonly executable = join(this.root, 'my bin/skein')
  readonly files: TrialFiles = trialFiles(this.executable)

  constructor(t: ExecutionContext) {
    t.teardown(() => rmSync(this.root, { recursive: true }))
    for (const name of ['my bin', 'tools']) mkdirSync(join(this.root, name))
    writeFileSync(this.launcher, LAUNCHER)
    this.install(OLD)
    this.setTool('sleep', 'exec /bin/sleep 0.01')
  }

  /** Replaces the executable as a package manager would. */
  install(script: string): void {
    writeFileSync(`${this.executable}.new`, script, { mode: 0o755 })
    renameSync(`${this.executable}.new`, this.executable)
  }

  setTool(name: string, script: string): void {
    writeFileSync(join(this.root, 'tools', name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }

  daemon(version: string, launch: Partial<Launch> = {}): LocalInstallation {
    const { executable } = this
    const defaults = { executable, runningFile: executable, hasLauncher: true, environment: {} }
    return new LocalInstallation({ kind: 'executable', ...defaults, ...launch }, version)
  }

  async begin(script: string, timeoutMs = HOUR_MS, daemon = this.daemon('1.0.0')): Promise<void> {
    const path = join(this.root, 'staged')
    writeFileSync(path, script)
    await daemon.begin({ path, version: '2.0.0', attemptId: 'first' }, timeoutMs)
    rmSync(path)
  }

  spawn(shell: readonly string[] = ['sh'], args = [this.executable]): ChildProcess {
    const [file = '', ...flags] = shell
    const env = { PATH: `${this.root}/tools:${SYSTEM_PATH}` }
    return spawn(file, [...flags, this.launcher, ...args], {
      env,
      stdio: ['pipe', 'pipe', 'ignore'],
    })
  }

  /** Returns the output of one start, once the daemon and the watchdog have both exited. */
  start(shell?: readonly string[], args?: string[]): Promise<string> {
    const child = this.spawn(shell, args)
    child.stdin?.end()
    return outputOf(child)
  }

  /** Returns the reason that the old daemon gives for a rollback. */
  async reason(): Promise<string> {
    const trial = await this.daemon('1.0.0').trial()
    return trial?.state === 'rolled-back' ? (trial.reason ?? '') : `the trial is ${trial?.state}`
  }

  /** Lists the files of the trial that hold an executable. */
  copies(): string[] {
    return readdirSync(this.files.directory).filter((name) =>
      ['previous', 'retired', 'candidate', 'next'].includes(name),
    )
  }
}

async function outputOf({ stdout }: ChildProcess): Promise<string> {
  return stdout === null ? '' : (await text(stdout)).trim()
}

test('without a trial, the launcher becomes the daemon and writes nothing', async (t) => {
  const machine = new TestMachine(t)
  t.is(await machine.start(['sh'], [machine.executable, 'daemon', 'a  b']), 'old daemon a  b')
  machine.install('#!/bin/sh\necho $$ $SKEIN_LAUNCHED\n')
  symlinkSync(machine.executable, join(machine.root, 'link'))
  const child = machine.spawn(['sh'], [join(machine.root, 'link')])
  t.is(await outputOf(child), `${child.pid} ${machine.executable}`)
  t.false(existsSync(machine.files.directory))
  t.is(await machine.daemon('1.0.0').trial(), undefined)
})

async function confirmAndCrash(t: ExecutionContext, shell: readonly string[]): Promise<void> {
  const machine = new TestMachine(t)
  await machine.begin(CRASHES)
  t.is(await machine.start(shell), 'new 1')
  t.is(await machine.start(shell), 'old')
  t.is(await machine.reason(), 'the new daemon exited before it was healthy')
  t.deepEqual(machine.copies(), [])

  await machine.begin(WAITS)
  const child = machine.spawn(shell)
  const output = outputOf(child)
  await once(child.stdout ?? child, 'data')
  const daemon = machine.daemon('2.0.0')
  t.like(await daemon.trial(), { state: 'running', attemptId: 'first', previousVersion: '1.0.0' })
  await daemon.confirm()
  await daemon.confirm()
  child.stdin?.end()
  t.is(await output, 'new 1')
  t.is(await machine.start(shell), 'new')
  t.like(await daemon.trial(), { state: 'confirmed', version: '2.0.0' })
  t.deepEqual(machine.copies(), [])
}

test('a release that exits is rolled back, and a confirmed one stays', (t) =>
  confirmAndCrash(t, ['sh']))
testRequiring('busybox')('the launcher works in the shell of BusyBox', (t) =>
  confirmAndCrash(t, ['busybox', 'sh']),
)

test('the reason has the exit status and the problem that the new daemon noted', async (t) => {
  const machine = new TestMachine(t)
  const exited = (code: string, status: string): Promise<string> =>
    machine.start(
      ['env', `EXIT_CODE=${code}`, `EXIT_STATUS=${status}`, 'sh'],
      ['--exited', machine.executable],
    )
  await machine.begin(CRASHES)
  // This is the old daemon's exit.
  await exited('exited', '0')
  t.is(await machine.start(), 'new 1')
  await machine.daemon('2.0.0').noteProblem('no link to\na manager')
  await exited('dumped', 'SEGV')
  t.is(await machine.start(), 'old')
  t.is(
    await machine.reason(),
    'the new daemon was killed by SIGSEGV before it was healthy: no link to a manager',
  )
})

test('a release that cannot be executed, or has disappeared, is rolled back', async (t) => {
  const machine = new TestMachine(t)
  await machine.begin('#!/no/such/interpreter\n')
  t.is(await machine.start(), '')
  t.is(await machine.start(), 'old')

  await machine.begin(CRASHES)
  truncateSync(machine.executable)
  t.is(await machine.start(), 'old')
  t.is(await machine.reason(), 'the new executable cannot be run')

  await machine.begin(CRASHES)
  rmSync(machine.executable)
  t.is(await machine.start(), 'old')
})

for (const [signal, script] of Object.entries({ SIGTERM: WAITS, SIGKILL: IGNORES_SIGTERM })) {
  test(`a release that is not confirmed in time is rolled back, and ${signal} stops it`, async (t) => {
    const machine = new TestMachine(t)
    // Time stands still until the daemon has started.
    machine.setTool('sleep', `until [ -e ${machine.root}/go ]; do /bin/sleep 0.01; done`)
    await machine.begin(script, 1_500)
    const child = machine.spawn()
    await once(child.stdout ?? child, 'data')
    writeFileSync(join(machine.root, 'go'), '')
    t.deepEqual(await once(child, 'close'), [null, signal])
    t.is(readFileSync(machine.executable, 'utf8'), OLD)
    await t.throwsAsync(machine.daemon('2.0.0').confirm(), { code: 'FAILED_PRECONDITION' })
    t.is(await machine.start(), 'old')
    t.is(await machine.reason(), 'the new daemon did not become healthy within 2 s')
  })
}

test('a confirmation that overtakes the watchdog keeps the release and its daemon', async (t) => {
  const machine = new TestMachine(t)
  const [waiting, go] = [join(machine.root, 'waiting'), join(machine.root, 'go')]
  machine.setTool('mv', `: >${waiting}; until [ -e ${go} ]; do /bin/sleep 0.01; done; /bin/mv "$@"`)
  // The daemon closes its output, so that the pipe ends when the watchdog exits.
  await machine.begin('#!/bin/sh\nexec >&-\nread -r line\nexit 7\n', 1)
  const child = machine.spawn()
  await until('the rollback', () => existsSync(waiting))
  await machine.daemon('2.0.0').confirm()
  writeFileSync(go, '')
  await outputOf(child)
  child.stdin?.end()
  t.deepEqual(await once(child, 'exit'), [7, null])
  t.like(await machine.daemon('2.0.0').trial(), { state: 'confirmed' })
})

test('a power cut during the trial rolls back, even if it has torn the files', async (t) => {
  const machine = new TestMachine(t)
  for (const bootId of ['an earlier boot\n', '', '\0\0\0\0']) {
    await machine.begin(CRASHES)
    writeFileSync(join(machine.files.directory, 'started'), bootId)
    t.is(await machine.start(), 'old')
    t.is(await machine.reason(), 'the machine restarted before the new daemon was healthy')
  }
  await machine.begin(CRASHES)
  truncateSync(machine.files.timeout)
  t.is(await machine.start(), 'old')
  t.regex(await machine.reason(), /timeout is damaged$/)
})

test('a power cut at any step of installing the release leaves the old one', async (t) => {
  const machine = new TestMachine(t)
  const { files } = machine
  const steps = [files.candidate, files.next, files.previous, files.timeout, files.attempt]
  for (let done = 0; done <= steps.length; done++) {
    await machine.begin(CRASHES)
    renameSync(machine.executable, files.next)
    linkSync(files.previous, machine.executable)
    for (const path of steps.slice(done)) rmSync(path)
    t.is(await machine.start(), 'old')
    t.deepEqual(machine.copies(), [])
  }
  t.is(await machine.reason(), 'the daemon stopped before it had installed the new executable')
})

test('a power cut after the first step of the confirmation keeps the release', async (t) => {
  const machine = new TestMachine(t)
  await machine.begin(CRASHES)
  await machine.start()
  renameSync(machine.files.previous, machine.files.retired)
  t.like(await machine.daemon('2.0.0').trial(), { state: 'confirmed' })
  t.is(await machine.start(), 'new')
  t.like(await machine.daemon('2.0.0').trial(), { state: 'confirmed' })
  t.deepEqual(machine.copies(), [])
})

test('a launcher that is killed at any step of a rollback finishes it at the next start', async (t) => {
  const machine = new TestMachine(t)
  const counter = join(machine.root, 'counter')
  for (const tool of ['sync', 'mv', 'rm']) {
    const count = `read -r left <${counter}; echo $((left - 1)) >${counter}`
    machine.setTool(tool, `${count}; [ $left = 0 ] && kill -s KILL $PPID || /bin/${tool} "$@"`)
  }
  let step = 0
  for (let output = ''; output === ''; step++) {
    writeFileSync(counter, '-1\n')
    await machine.begin(CRASHES)
    await machine.start()
    writeFileSync(counter, `${step}\n`)
    output = await machine.start()
    writeFileSync(counter, '-1\n')
    t.is(await machine.start(), 'old')
    t.is(await machine.reason(), 'the new daemon exited before it was healthy')
    t.deepEqual(machine.copies(), [])
  }
  t.true(step > 4, 'the launcher was killed at several steps')
})

test('a rollback works when nothing can be written', async (t) => {
  const machine = new TestMachine(t)
  await machine.begin(CRASHES)
  t.is(await machine.start(['sh', '-c', 'trap "" XFSZ; ulimit -f 0; exec sh "$@"', 'sh']), 'old')
  t.is(await machine.reason(), 'the launcher could not record the reason')
})

testRequiring('mounts')(
  'on a read-only file system, the old executable runs from its copy',
  async (t) => {
    const machine = new TestMachine(t)
    await machine.begin(CRASHES)
    const script = `mount --bind -o ro ${machine.root} ${machine.root} && exec sh "$@"`
    t.is(await machine.start(['unshare', '--mount', 'sh', '-c', script, 'sh']), 'old')
    const trial = await machine.daemon('1.0.0', { runningFile: machine.files.previous }).trial()
    t.is(trial?.state, 'rolled-back')
    t.regex(trial?.reason ?? '', /cannot be restored/)
  },
)

test('an executable that is installed by hand during a trial stays', async (t) => {
  const machine = new TestMachine(t)
  await machine.begin(CRASHES)
  await machine.start()
  machine.install('#!/bin/sh\necho manual $SKEIN_ON_TRIAL\n')
  t.is(await machine.start(), 'manual')
  t.is(await machine.daemon('3.0.0').trial(), undefined)
  t.regex(await machine.reason(), /replaced by hand/)
  t.deepEqual(machine.copies(), [])

  // `cp` writes into the existing file.
  await machine.begin(CRASHES)
  writeFileSync(machine.executable, '#!/bin/sh\necho copied\n')
  t.is(await machine.start(), 'copied')
  t.is(await machine.daemon('3.0.0').trial(), undefined)
  t.is(await machine.start(), 'copied')
})

test('an attempt can be repeated, but not overtaken or confirmed by the old daemon', async (t) => {
  const machine = new TestMachine(t)
  const old = machine.daemon('1.0.0')
  await machine.begin(CRASHES, HOUR_MS, old)
  await machine.begin(CRASHES, HOUR_MS, old)
  t.like(await old.trial(), { state: 'running' })
  const other = { path: machine.launcher, version: '3.0.0', attemptId: 'second' }
  await t.throwsAsync(old.begin(other, HOUR_MS), { message: 'another release is still on trial' })
  await t.throwsAsync(old.confirm(), { code: 'FAILED_PRECONDITION' })
  t.is(readFileSync(machine.files.previous, 'utf8'), OLD)
})

test('a release that does not fit on the disk changes nothing', async (t) => {
  const machine = new TestMachine(t)
  const path = join(machine.root, 'sparse')
  writeFileSync(path, '')
  truncateSync(path, 15 * 1024 ** 4)
  const release = { path, version: '2.0.0', attemptId: 'first' }
  await t.throwsAsync(machine.daemon('1.0.0').begin(release, HOUR_MS), { code: 'STORAGE_FULL' })
  t.false(existsSync(machine.files.directory))
  t.is(await machine.start(), 'old')
})

test('each obstacle says what to do, and prevents a trial', async (t) => {
  const machine = new TestMachine(t)
  t.is(await machine.daemon('1.0.0').obstacle(), undefined)
  const cases: [Partial<Launch>, RegExp][] = [
    [{ kind: 'npm' }, /npm; .*skein machine upgrade/],
    [{ kind: 'checkout' }, /checkout; .*skein machine upgrade/],
    [{ hasLauncher: false }, /without the launcher.*skein daemon --install/],
    [{ executable: '/no/such/skein' }, /^\/no\/such is not writable; make it/],
    [{ runningFile: machine.launcher }, /not the file that the daemon is running; restart/],
  ]
  for (const [launch, message] of cases) {
    const daemon = machine.daemon('1.0.0', launch)
    await t.throwsAsync(machine.begin(CRASHES, HOUR_MS, daemon), {
      code: 'FAILED_PRECONDITION',
      message,
    })
  }
})

test('the kind of installation and the launcher are recognised in a running process', async (t) => {
  const machine = new TestMachine(t)
  machine.install(WAITS)
  const child = machine.spawn(['sh'], [machine.executable, '/lib/skein/dist/cli/main.cjs'])
  t.teardown(() => void child.kill())
  await once(child.stdout ?? child, 'data')
  t.like(await readLaunch(child.pid ?? 0), {
    kind: 'npm',
    hasLauncher: true,
    executable: machine.executable,
  })
  t.like(await readLaunch('self'), { hasLauncher: false, executable: process.execPath })
})
