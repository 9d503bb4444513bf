/** Tests how volumes are stored, how their users are tracked and when they are mounted. */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../base/clock.ts'
import { volumeOptionProblem, withoutPasswords } from '../store/specs/local-volume.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { EventLog } from '../base/event-log.ts'
import { testRequiring } from '../base/testing/needs.ts'
import { CleanUps } from '../host/clean-ups.ts'
import { createOptionsCipher } from './option-encryption.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import { testPlan } from '../runtime/testing/test-plans.ts'
import { mountsIn } from './volume-mount.ts'
import { VolumeStore } from './volume-store.ts'

const testWithMounts = testRequiring('root', 'mounts')

async function createFixture(t: ExecutionContext) {
  const dataDirectory = await mkdtemp(join(tmpdir(), 'skein volumes-'))
  const seal = createOptionsCipher({ random: systemRandom }, dataDirectory)
  const events = new EventLog(systemClock)
  const components = { clock: systemClock, random: systemRandom, log: silentLogger, seal, events }
  const open = (): Promise<VolumeStore> => VolumeStore.open(components, dataDirectory)
  const volumes = await open()
  t.teardown(async () => {
    await rm(join(dataDirectory, 'tasks'), { recursive: true, force: true })
    await (await open()).unmountUnused()
    await rm(dataDirectory, { recursive: true })
  })
  const pathTo = (...names: string[]): string => join(dataDirectory, 'volumes', ...names)
  /** Creates a plan, and its task directory, for a task with one volume. */
  const createPlan = (mount: Partial<MountSpec>) => {
    const Mounts = [{ Type: 'volume' as const, Target: '/x', ...mount }]
    return testPlan({ dataDirectory, rootfs: '/none' }, { container: { Mounts } })
  }
  return { dataDirectory, volumes, events, open, components, at: pathTo, createPlan }
}

test('volumes from 0.1.0 are listed, and new ones keep labels and options', async (t) => {
  const { volumes, open, at: pathTo, createPlan } = await createFixture(t)
  await mkdir(pathTo('old'))
  await writeFile(pathTo('old/file'), 'kept')
  const options = { type: 'tmpfs', device: 'tmpfs' }
  const created = await volumes.create({ name: 'new', labels: { a: 'b' }, options })
  const reopened = await open()
  t.deepEqual(
    (await reopened.list()).map(({ name, labels }) => [name, labels]),
    [
      ['new', { a: 'b' }],
      ['old', undefined],
    ],
  )
  t.deepEqual(await reopened.find('new'), created)
  t.notRegex(readFileSync(pathTo('.records/new'), 'utf8'), /tmpfs/, 'options may hold passwords')
  t.deepEqual(await reopened.create({ name: 'new' }), created)
  await t.throwsAsync(reopened.create({ name: 'new', options: { ...options, o: 'size=1m' } }), {
    code: 'ALREADY_EXISTS',
  })
  await t.throwsAsync(reopened.create({ name: '../x' }), {
    message: /^create \.\.\/x: .*invalid char/,
  })
  await t.throwsAsync(reopened.create({ name: 'x', driver: 'nfs' }), {
    message: /plugin "nfs" not fo/,
  })
  t.regex((await reopened.create({ name: '' })).name, /^[0-9a-f]{64}$/)
  // Services from release 0.1.0 keep their existing directories, whatever driver they name.
  const VolumeOptions = { DriverConfig: { Name: 'nfs', Options: { share: 'x' } } }
  await reopened.prepare(await createPlan({ Source: 'old', VolumeOptions }))
  const otherPlan = await createPlan({ Source: 'other', VolumeOptions })
  await t.throwsAsync(reopened.prepare(otherPlan), { message: /plugin "nfs" not found/ })
})

test('an unfinished scan is deleted at the next start', async (t) => {
  const { open, at: pathTo } = await createFixture(t)
  await mkdir(pathTo('.copies/db'), { recursive: true })
  const files = ['scan', 'scan-summary', 'scan.0a1b2c3d', 'scan-summary.0a1b2c3d']
  for (const file of files) await writeFile(pathTo('.copies/db', file), '')
  await open()
  t.deepEqual(
    files.filter((file) => existsSync(pathTo('.copies/db', file))),
    ['scan', 'scan-summary'],
  )
})

test('a volume is in use for as long as a task that refers to it exists', async (t) => {
  const { dataDirectory, volumes, events, at: pathTo, createPlan } = await createFixture(t)
  const plan = await createPlan({ Source: 'db', VolumeOptions: { Labels: { stack: 's' } } })
  await volumes.prepare(plan)
  t.deepEqual((await volumes.find('db'))?.labels, { stack: 's' })
  t.deepEqual(await volumes.release(plan.task.id), ['db'])
  const inUse = `remove db: volume is in use - [${plan.task.id}]`
  await t.throwsAsync(volumes.remove('db'), { code: 'FAILED_PRECONDITION', message: inUse })
  // This task has not been prepared, so its template could match any `cache-` volume.
  const waiting = await createPlan({ Source: 'cache-{{.Task.Slot}}' })
  await writeFile(
    join(waiting.directory, 'task.json'),
    JSON.stringify({ version: 1, task: waiting.task, status: {}, seenIndex: 1 }),
  )
  const users = await volumes.users()
  t.deepEqual(users('cache-2'), [waiting.task.id])
  t.deepEqual(users('other'), [])
  await rm(join(dataDirectory, 'tasks'), { recursive: true })
  await writeFile(pathTo('db/file'), 'x')
  t.true((await volumes.sizeOf({ name: 'db', createdAt: '', mountpoint: pathTo('db') })) > 0)
  await volumes.remove('db')
  await t.throwsAsync(volumes.remove('db'), {
    code: 'NOT_FOUND',
    message: 'get db: no such volume',
  })
  t.false(existsSync(pathTo('db')))
  t.deepEqual(await readdir(pathTo('.removed')), [])
  const actions = events.history().map(({ action }) => action)
  t.deepEqual(actions, ['create', 'destroy'])
})

test('a volume whose options cannot be decrypted can only be removed', async (t) => {
  const { dataDirectory, volumes, createPlan } = await createFixture(t)
  await volumes.create({ name: 'nas', options: { type: 'nfs', device: ':/x', o: 'addr=nas' } })
  await rm(join(dataDirectory, 'volumes.key'))
  const plan = await createPlan({ Source: 'nas' })
  await t.throwsAsync(volumes.prepare(plan), { message: /unreadable|mount/ })
  await volumes.release(plan.task.id)
  await rm(plan.directory, { recursive: true })
  await volumes.remove('nas')
  t.deepEqual(await volumes.list(), [])
})

test('removing a volume that is a symlink does not delete its target', async (t) => {
  const { dataDirectory, volumes, at: pathTo } = await createFixture(t)
  await mkdir(join(dataDirectory, 'disk'))
  await writeFile(join(dataDirectory, 'disk/file'), 'kept')
  await symlink(join(dataDirectory, 'disk'), pathTo('linked'))
  await volumes.remove('linked')
  t.is(readFileSync(join(dataDirectory, 'disk/file'), 'utf8'), 'kept')
})

testWithMounts('a volume with options stays mounted until its last container exits', async (t) => {
  const { dataDirectory, volumes, open, at: pathTo, createPlan } = await createFixture(t)
  const device = join(dataDirectory, 'a disk')
  await mkdir(device)
  await writeFile(join(device, 'file'), 'kept')
  const Options = { type: 'none', o: 'bind', device }
  const mount = { Source: 'disk', VolumeOptions: { DriverConfig: { Options } } }
  const [first, second] = [await createPlan(mount), await createPlan({ Source: 'disk' })]
  for (const plan of [first, second]) await volumes.prepare(plan)
  t.is(readFileSync(pathTo('disk/file'), 'utf8'), 'kept')
  await volumes.release(first.task.id)
  // After a daemon restart, the volume stays mounted because a container still needs it.
  const next = await open()
  t.deepEqual(await mountsIn(pathTo('disk')), [pathTo('disk')])
  await next.release(second.task.id)
  t.deepEqual(await mountsIn(pathTo('disk')), [])
  // Simulate a daemon that was killed before it could unmount the volume.
  await next.prepare(first)
  await rm(first.directory, { recursive: true })
  await open()
  t.deepEqual(await mountsIn(pathTo('disk')), [])
  await rm(second.directory, { recursive: true })
  await next.remove('disk')
  t.is(readFileSync(join(device, 'file'), 'utf8'), 'kept')
})

testWithMounts('a stack may change the options of a volume until they have worked', async (t) => {
  const { dataDirectory, volumes, createPlan } = await createFixture(t)
  const use = async (device: string): Promise<void> => {
    const DriverConfig = { Options: { type: 'none', o: 'bind', device } }
    const VolumeOptions = { DriverConfig, Labels: { 'com.docker.stack.namespace': 's' } }
    const plan = await createPlan({ Source: 'disk', VolumeOptions })
    await volumes.prepare(plan)
    await volumes.release(plan.task.id)
  }
  await t.throwsAsync(use('/does/not/exist'), { code: 'RUNTIME_FAILED' })
  await use(await mkdtemp(join(dataDirectory, 'disk')))
  await t.throwsAsync(use('/does/not/exist'), { code: 'ALREADY_EXISTS' })
})

testWithMounts(
  'a failed mount reports the reason, and neither shows nor stores the password',
  async (t) => {
    const { volumes, at: pathTo, createPlan } = await createFixture(t)
    const attempt = async (Source: string, Options: Record<string, string>): Promise<Error> => {
      const plan = await createPlan({ Source, VolumeOptions: { DriverConfig: { Options } } })
      return await t.throwsAsync(volumes.prepare(plan), { code: 'RUNTIME_FAILED' })
    }
    const missingDevice = await attempt('gone', {
      type: 'none',
      o: 'bind,nofail',
      device: '/does/not/exist',
    })
    t.regex(missingDevice.message, /^volume "gone": none \/does\/not\/exist: /)
    const o = 'username=ann,password=secret,nofail'
    // The link would preserve an fstab file that was written to the disk, however briefly.
    await symlink(pathTo('.records/leaked'), pathTo('.records/.odd.mount'))
    const unknownType = await attempt('odd', { type: 'nosuchfs', o, device: '//127.0.0.1/x' })
    t.false(unknownType.message.includes('secret'))
    t.deepEqual((await readdir(pathTo('.records'))).toSorted(), ['gone', 'odd'])
    // Files that someone mounted inside a volume by hand must not be deleted.
    await volumes.create({ name: 'own' })
    await mkdir(pathTo('own/deep'))
    execFileSync('mount', ['-t', 'tmpfs', 'tmpfs', pathTo('own/deep')])
    await t.throwsAsync(volumes.remove('own'), { message: /something is mounted at .*own\/deep/ })
    execFileSync('umount', [pathTo('own/deep')])
  },
)

test('options are validated with dockerd’s messages', (t) => {
  const cases: readonly (readonly [Record<string, string>, string | undefined])[] = [
    [{}, undefined],
    [{ type: 'nfs', device: ':/x', o: 'addr=nas,rw' }, undefined],
    [{ kind: 'nfs' }, 'invalid option: "kind"'],
    [{ o: 'bind' }, 'missing required option: "device"'],
    [{ type: 'tmpfs' }, 'missing required option: "device"'],
    [{ size: '1g' }, 'quota size requested but no quota support'],
    [
      { type: 'cifs', device: '//nas:445/x' },
      "port not allowed in CIFS device URL, include 'port' in 'o='",
    ],
  ]
  for (const [options, problem] of cases) t.is(volumeOptionProblem(options), problem)
  t.is(withoutPasswords('username=a,password=b,rw'), 'username=a,password=********,rw')
})

test('replacing a volume’s files is atomic and fails while it is in use', async (t) => {
  const { volumes, open, at: pathTo, createPlan } = await createFixture(t)
  await volumes.create({ name: 'data' })
  await writeFile(pathTo('data/old'), '1')
  const writeEntry = (name: string) => (directory: string) => writeFile(join(directory, name), '2')
  const failingFill = async (directory: string): Promise<void> => {
    await writeEntry('half')(directory)
    throw new Error('interrupted')
  }
  await t.throwsAsync(volumes.replace('data', failingFill), { message: 'interrupted' })
  await t.throwsAsync(volumes.replace('other', failingFill), { message: 'interrupted' })
  t.deepEqual(await readdir(pathTo('data')), ['old'])
  t.is(await volumes.find('other'), undefined)
  await volumes.replace('data', writeEntry('new'))
  await volumes.replace('other', writeEntry('new'))
  t.deepEqual([await readdir(pathTo('data')), await readdir(pathTo('other'))], [['new'], ['new']])

  const plan = await createPlan({ Source: 'data' })
  await volumes.prepare(plan)
  await t.throwsAsync(volumes.replace('data', writeEntry('x')), { message: /is in use.*stop its/ })
  await volumes.release(plan.task.id)
  await volumes.replace('data', writeEntry('newer'))
  await volumes.create({ name: 'external', options: { type: 'tmpfs', device: 'tmpfs' } })
  await t.throwsAsync(volumes.replace('external', writeEntry('x')), {
    message: /files are on mounted storage/,
  })
  await mkdir(pathTo('.restored/data'), { recursive: true })
  await open()
  t.false(existsSync(pathTo('.restored/data')))
})

test('a restore that was interrupted between its renames leaves the old files', async (t) => {
  const { volumes, open, at: pathTo } = await createFixture(t)
  await volumes.create({ name: 'data', labels: { a: 'b' } })
  await writeFile(pathTo('data/old'), '1')
  await mkdir(pathTo('.restored/data'), { recursive: true })
  await mkdir(pathTo('.removed/deleted'), { recursive: true })
  await rename(pathTo('data'), pathTo('.removed/data'))
  t.like(await (await open()).list(), [{ name: 'data', labels: { a: 'b' } }])
  t.deepEqual(await readdir(pathTo('data')), ['old'])
  t.false(existsSync(pathTo('deleted')), 'a volume that was being removed stays removed')
})

test('a restore that cannot be undone yet holds up only its own volume', async (t) => {
  const { dataDirectory, volumes, components, at: pathTo } = await createFixture(t)
  await volumes.create({ name: 'data' })
  await writeFile(pathTo('data/old'), '1')
  await mkdir(pathTo('.restored/data'), { recursive: true })
  await rename(pathTo('data'), pathTo('.removed/data'))
  const unreadable = pathTo('.copies/data/kept')
  await mkdir(unreadable, { recursive: true })
  let causes: readonly string[] = []
  const report = (current: readonly string[]): void => void (causes = current)
  await using cleanUps = new CleanUps({ ...components, report }, dataDirectory)
  const reopened = await VolumeStore.open({ ...components, cleanUps }, dataDirectory)
  t.regex(String(causes), /EISDIR/)
  await reopened.create({ name: 'other' })
  await t.throwsAsync(reopened.create({ name: 'data' }), { message: /EISDIR/ })
  await rm(unreadable, { recursive: true })
  await reopened.create({ name: 'data' })
  t.deepEqual(await readdir(pathTo('data')), ['old'])
})

test('a restore whose second rename fails leaves the old files', async (t) => {
  const { volumes, at: pathTo } = await createFixture(t)
  await volumes.create({ name: 'data' })
  await writeFile(pathTo('data/old'), '1')
  await t.throwsAsync(volumes.replace('data', (directory) => rm(directory, { recursive: true })))
  t.deepEqual(await readdir(pathTo('data')), ['old'])
})

test('a restore cancels an unfinished copy from the image, which would overwrite it', async (t) => {
  const { volumes, at: pathTo } = await createFixture(t)
  await volumes.create({ name: 'data' })
  await mkdir(pathTo('.unfinished'))
  await writeFile(pathTo('.unfinished/data'), '')
  await volumes.replace('data', (directory) => writeFile(join(directory, 'new'), '2'))
  t.deepEqual(await readdir(pathTo('.unfinished')), [])
})

test('a damaged record or key neither hides volumes nor makes a share local', async (t) => {
  const { open, volumes, at: pathTo } = await createFixture(t)
  const options = { type: 'tmpfs', device: 'tmpfs' }
  for (const name of ['a', 'b']) await volumes.create({ name, options })
  await volumes.create({ name: 'c' })
  await writeFile(pathTo('c', 'rows'), '1')
  for (const file of ['.records/a', '../volumes.key', '.records/c'])
    await writeFile(pathTo(file), '')
  const [a, b, c] = await (await open()).list()
  t.regex(a?.options?.['device'] ?? '', /\.records\/a is damaged; remove and recreate/)
  t.regex(b?.options?.['device'] ?? '', /volumes\.key is damaged; restore it/)
  t.like(c, { name: 'c', options: undefined })
})

test('a volume cannot be used while the journal of its installation is damaged', async (t) => {
  const { open, volumes } = await createFixture(t)
  const journal = join(volumes.copies.journals, 'db.json')
  await mkdir(volumes.copies.journals, { recursive: true })
  await writeFile(journal, '[{"na')
  const { copies } = await open()
  await t.throwsAsync(copies.beforeWrite('db'), { message: /db\.json is damaged; delete it/ })
  await rm(journal)
  await t.notThrowsAsync(copies.beforeWrite('db'))
})

testWithMounts(
  'a shared volume is unmounted after its last user, even on a full disk',
  async (t) => {
    const { volumes, at: pathTo, createPlan } = await createFixture(t)
    await volumes.create({ name: 'share', options: { type: 'tmpfs', device: 'tmpfs' } })
    const users = pathTo('.users')
    await mkdir(users, { recursive: true })
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=256k', 'users', users])
    using _disk = { [Symbol.dispose]: () => void execFileSync('umount', [users]) }
    const plans = [await createPlan({ Source: 'share' }), await createPlan({ Source: 'share' })]
    for (const plan of plans) await volumes.prepare(plan)
    await t.throwsAsync(writeFile(join(users, '.filler'), Buffer.alloc(1e6)), { code: 'ENOSPC' })
    for (const { task } of plans) {
      t.deepEqual(await mountsIn(pathTo('share')), [pathTo('share')])
      await volumes.release(task.id)
    }
    t.deepEqual(await mountsIn(pathTo('share')), [])
  },
)
