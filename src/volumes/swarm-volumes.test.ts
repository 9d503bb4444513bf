/** Tests what a node reports about its volumes, and the gate that its tasks pass. */
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { brotliCompressSync } from 'node:zlib'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../base/clock.ts'
import { SwarmError } from '../base/errors.ts'
import { silentLogger } from '../base/log.ts'
import { systemRandom } from '../base/random.ts'
import { testPlan } from '../runtime/testing/test-plans.ts'
import { LATEST_FORMAT } from '../store/format.ts'
import { requiredFormat } from '../store/features.ts'
import { Store } from '../store/store.ts'
import type { StoredVolume } from '../store/tables/volumes.ts'
import { clusterDraft, serviceDraft, writeTo } from '../store/testing/fixtures.ts'
import { testLoops } from '../store/testing/loops.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { createOptionsCipher } from './option-encryption.ts'
import { StartGate, type GateComponents } from './start-gate.ts'
import { VolumeReporter } from './volume-reporter.ts'
import { VolumeStore } from './volume-store.ts'
import { until } from '../base/testing/until.ts'
import { tarEnd, tarMember } from '../formats/tar/tar-writer.ts'
import {
  FILES_LABEL,
  REQUIRED_LABEL,
  UPLOAD,
  archivePartPath,
} from '../store/specs/compose-mounts.ts'

const SYSTEM = { clock: systemClock, log: silentLogger, random: systemRandom }
const FORMAT = requiredFormat('volumeIdentities')
const START = { type: 'start', steps: new Map() } as const

class TestNode {
  readonly directory = fs.mkdtempSync(join(tmpdir(), 'skein-identities-'))
  readonly store = new Store()
  readonly reasons: string[] = []
  readonly stopping = new AbortController()
  volumes!: VolumeStore
  checkStart: GateComponents['checkStart'] = () => START
  expectsData = false
  hasLeader = true
  proposals = 0
  #reporter: VolumeReporter | undefined

  static async start(t: ExecutionContext, format: number = LATEST_FORMAT): Promise<TestNode> {
    const node = new TestNode()
    writeTo(node.store, { type: 'create', table: 'cluster', object: clusterDraft({ format }) })
    await node.restart()
    t.teardown(async () => {
      node.stopping.abort()
      await node.#reporter?.[Symbol.asyncDispose]()
      fs.rmSync(node.directory, { recursive: true })
    })
    return node
  }

  async restart(): Promise<void> {
    await this.#reporter?.[Symbol.asyncDispose]()
    const seal = createOptionsCipher(SYSTEM, this.directory)
    this.volumes = await VolumeStore.open({ ...SYSTEM, seal }, this.directory)
    const propose = (actions: readonly Action[]): Promise<{ index: number }> => {
      this.proposals += 1
      if (!this.hasLeader) return Promise.reject(new SwarmError('NO_LEADER', 'no leader'))
      writeTo(this.store, ...actions)
      return Promise.resolve(this.store)
    }
    const { store, volumes } = this
    const components = { ...SYSTEM, store, volumes, proposer: { propose }, dataVolumesOf: () => [] }
    this.#reporter = new VolumeReporter({ ...components, loops: testLoops(components) }, 'node')
  }

  path(file: string): string {
    return join(this.directory, 'volumes', file)
  }

  /** Prepares a task that mounts `db`, optionally with an archive for its first files. */
  async prepare(archive?: string, tar: readonly Uint8Array[] = []) {
    const options = archive ? { VolumeOptions: { Labels: { [FILES_LABEL]: archive } } } : {}
    const content = brotliCompressSync(Buffer.concat(tar))
    const path = archivePartPath(archive ?? '', 0)
    const files = [{ path, content, uid: 0, gid: 0, mode: 0, isSecret: true }]
    const Mounts = [{ Type: 'volume' as const, Source: 'db', Target: '/data', ...options }]
    const fixture = { dataDirectory: this.directory, rootfs: '/none' }
    const plan = await testPlan(fixture, { container: { Mounts } })
    const record = { version: 1, task: plan.task, status: {}, seenIndex: 1 }
    fs.writeFileSync(join(plan.directory, 'task.json'), JSON.stringify(record))
    const gate = new StartGate({
      ...SYSTEM,
      store: this.store,
      volumes: this.volumes,
      expectsData: () => this.expectsData,
      dataMountsOf: () => Mounts,
      checkStart: (...inputs) => this.checkStart(...inputs),
    })
    const onWaiting = (reason: string) => Promise.resolve(void this.reasons.push(reason))
    const opened = await gate.prepare(
      { ...plan, files },
      { signal: this.stopping.signal, onWaiting },
    )
    return {
      version: opened?.[0]?.version,
      end: () => fs.rmSync(plan.directory, { recursive: true }),
    }
  }

  /** Runs a task that writes a file, and returns the version on which it started. */
  async run(content = 'rows') {
    const { version, end } = await this.prepare()
    fs.writeFileSync(this.path('db/file'), content)
    end()
    return version
  }

  row(name = 'db'): StoredVolume | undefined {
    return this.store.find('volumes', 'name', name)[0]
  }
}

test('a task’s new volume is reported, and a restart writes and reports nothing', async (t) => {
  const node = await TestNode.start(t)
  await node.volumes.create({ name: 'unrelated' })
  const version = await node.run()
  await until(() => node.row() !== undefined)
  t.like(node.row(), { nodeId: 'node', state: 'live', version })
  const { ino } = fs.statSync(node.path('.copies/db/identity'))
  await node.restart()
  t.deepEqual(await node.run(), version)
  t.is(fs.statSync(node.path('.copies/db/identity')).ino, ino)
  t.is(node.proposals, 1)
  t.deepEqual(fs.readdirSync(node.path('.copies')), ['db'])
})

test('records follow the disk, after an outage and after a change to the table', async (t) => {
  const node = await TestNode.start(t)
  node.hasLeader = false
  const version = await node.run()
  await until(() => node.proposals > 0)
  node.hasLeader = true
  await until(() => node.row() !== undefined)
  writeTo(node.store, { type: 'remove', table: 'volumes', id: node.row()?.id ?? '' })
  await until(() => node.row() !== undefined)
  await node.volumes.remove('db')
  await until(() => node.row()?.state === 'removed')
  t.deepEqual(node.row()?.version, version)

  await node.run()
  await until(() => node.row()?.state === 'live')
  t.not(node.row()?.version.volumeId, version?.volumeId)
  fs.rmSync(node.path('db'), { recursive: true })
  await node.restart()
  await until(() => node.row() === undefined)
})

test('nothing is stored before the switch, which migrates the swarm’s volumes', async (t) => {
  const node = await TestNode.start(t, FORMAT - 1)
  t.is(await node.run(), undefined)
  for (const name of ['moved', 'unrelated']) await node.volumes.create({ name })
  t.false(fs.existsSync(node.path('.copies')))
  const current = { nodeId: 'node', hostname: 'node', volumes: ['db', 'gone'] }
  const abandoned = [{ ...current, volumes: ['moved'] }]
  const object = { id: 'slot', serviceId: 'service', slot: 1, current, abandoned }
  writeTo(node.store, { type: 'create', table: 'slotVolumes', object })
  const version = node.store.cluster()?.meta.version ?? 0
  writeTo(node.store, {
    type: 'update',
    table: 'cluster',
    object: clusterDraft(),
    version,
  })
  await until(() => node.row() !== undefined)
  t.deepEqual(
    node.store
      .list('volumes')
      .map(({ name, state }) => `${name} ${state}`)
      .toSorted(),
    ['db live', 'moved live'],
  )
})

test('a waiting task creates nothing, and starts on a volume that is restored', async (t) => {
  const node = await TestNode.start(t)
  node.checkStart = (_store, _task, found) =>
    found.get('db') ? START : { type: 'wait', reason: 'no data', volumes: ['db'] }
  const prepared = node.prepare()
  await until(() => node.reasons.length > 0)
  t.deepEqual(await node.volumes.list(), [])
  t.deepEqual((await node.volumes.users())('db'), [])
  await node.volumes.replace('db', (directory) => fs.promises.writeFile(`${directory}/file`, ''))
  const { version } = await prepared
  t.deepEqual(node.volumes.identities.reports.get('db'), { version, state: 'live' })
  t.deepEqual(node.reasons, ['no data'])
  t.true((await node.volumes.activeVolumes()).has('db'))
})

test('the gate can start a new branch, or an empty volume once the old one is unused', async (t) => {
  const node = await TestNode.start(t)
  const first = await node.run()
  node.checkStart = () => ({ type: 'start', steps: new Map([['db', { type: 'branch' }]]) })
  const user = await node.prepare()
  t.deepEqual(user.version?.ancestors, [{ branch: first?.branch ?? '', generation: 1 }])

  const step = { type: 'start-empty', volumeId: 'empty' } as const
  node.checkStart = () => ({ type: 'start', steps: new Map([['db', step]]) })
  const prepared = node.prepare()
  await until(() => node.reasons.length > 0)
  t.regex(node.reasons.join(), /^cannot start empty: volume db is in use/)
  user.end()
  writeTo(node.store, { type: 'remove', table: 'volumes', id: node.row()?.id ?? '' })
  const { version, end } = await prepared
  t.is(version?.volumeId, 'empty')
  t.deepEqual(fs.readdirSync(node.path('db')), [])
  end()
  await node.run('new rows')
  await node.run('more rows')
  const [, kept, ...others] = await node.volumes.list()
  t.deepEqual([kept?.version, others], [user.version, []])
  t.is(fs.readFileSync(`${kept?.mountpoint}/file`, 'utf8'), 'rows')
})

test('a task that is stopped while it opens its volume does not remain a user', async (t) => {
  const node = await TestNode.start(t)
  node.volumes.identities.onChange(() => node.stopping.abort())
  await node.prepare()
  t.true(node.stopping.signal.aborted)
  t.is((await node.volumes.activeVolumes()).size, 0)
})

const SEED = [tarMember({ path: 'file' }, Buffer.from('seed')), tarEnd()]

test('a new volume gets all of its first files or none, and gets them only once', async (t) => {
  const node = await TestNode.start(t)
  await t.throwsAsync(node.prepare('seed', SEED.slice(0, 1)), { code: 'INVALID_ARGUMENT' })
  t.false(fs.existsSync(node.path('db')))
  await node.prepare('seed', SEED)
  t.is(fs.readFileSync(node.path('db/file'), 'utf8'), 'seed')
  fs.rmSync(node.path('db/file'))
  await node.prepare('seed', SEED)
  t.deepEqual(fs.readdirSync(node.path('db')), [])
})

test('the first files never take the place of lost data', async (t) => {
  const node = await TestNode.start(t)
  node.expectsData = true
  await node.prepare('seed', SEED)
  t.deepEqual(fs.readdirSync(node.path('db')), [])
})

test('a task waits for an upload, which cannot replace a volume', async (t) => {
  const node = await TestNode.start(t)
  const prepared = node.prepare(UPLOAD)
  await until(() => node.reasons.length > 0)
  t.regex(node.reasons.join(), /^waiting for skein deploy to fill volume db/)
  const upload = () => node.volumes.replace('db', async () => {}, { mustBeNew: true })
  await upload()
  await prepared
  await t.throwsAsync(upload(), { code: 'ALREADY_EXISTS' })
})

test('a volume that a service requires is reported, whichever of them exists first', async (t) => {
  const node = await TestNode.start(t)
  await node.volumes.create({ name: 'early' })
  await node.volumes.create({ name: 'unrelated' })
  const VolumeOptions = { Labels: { [REQUIRED_LABEL]: 'true' } }
  const Mounts = ['early', 'late'].map((Source) => {
    return { Type: 'volume', Source, Target: `/${Source}`, VolumeOptions } as const
  })
  const spec = { Name: 'db', TaskTemplate: { ContainerSpec: { Image: 'db', Mounts } } }
  writeTo(node.store, { type: 'create', table: 'services', object: serviceDraft('db', spec) })
  await until(() => node.row('early') !== undefined)
  t.is(await node.volumes.find('late'), undefined)
  await node.volumes.create({ name: 'late' })
  await until(() => node.row('late') !== undefined)
  t.is(node.row('unrelated'), undefined)
})
