/* What managers alone may know: environments, their keys, and the data key as managers change. */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { scaleService } from '../../control/commands/commands.ts'
import { nodeKey } from '../../identity/node-key.ts'
import type { NodeKey } from '../../identity/node-key.ts'
import { dataKeyFingerprint, unsealClusterSecrets } from '../../identity/sealing.ts'
import { encodeTransaction } from '../../store/transactions/codec.ts'
import { FORMAT_FIRST, formatOf } from '../../store/format.ts'
import { ACCOUNT } from '../../store/specs/spec.ts'
import type { MountSpec, ServiceSpec } from '../../store/specs/spec.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
} from '../../store/testing/fixtures.ts'
import { bytesOf } from '../../store/testing/replica.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { ClusterKeys } from './cluster-keys.ts'
import { credentialsOf, environmentOf, mountsOf, secretOf } from './task-secrets.ts'
import { SealedSpecs } from './sealed-specs.ts'
import { raiseFormat } from '../upgrade/format-switch.ts'
import { OpenedStore } from './decrypted-store.ts'
import { nextStep } from './resealing.ts'

const MARK = 'correct horse battery staple'
const ENV = [`PASSWORD=${MARK}`, 'A=1']

/** One replica, as all nodes have it, and the keys of each node. */
class Fleet {
  readonly machine = new StoreStateMachine()
  readonly #directory: string
  readonly log: Uint8Array[] = []
  readonly nodes = new Map<string, { readonly key: NodeKey; readonly keys: ClusterKeys }>()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** A swarm of `format` with the managers a and b and the workers c and d. */
  static async make(t: ExecutionContext, format: number): Promise<Fleet> {
    const directory = await mkdtemp(join(tmpdir(), 'skein-environments-'))
    t.teardown(() => rm(directory, { recursive: true }))
    const fleet = new Fleet(directory)
    const a = await fleet.#node('a')
    const made = await a.keys.create(a.key.peerId)
    const { rootPublicKey, sealedSecrets, certificate, dataKey } = made
    const isNew = format > FORMAT_FIRST
    const cluster = { rootPublicKey, sealedSecrets, ...(isNew ? { clearUntil: 0 } : {}) }
    fleet.apply([
      { type: 'create', table: 'cluster', object: clusterDraft(cluster) },
      { type: 'create', table: 'nodes', object: fleet.record('a', 'manager', { certificate }) },
      ...(isNew ? [keyOf('a', dataKey), raiseFormat('cluster')] : []),
    ])
    for (const [id, role] of [
      ['b', 'manager'],
      ['c', 'worker'],
      ['d', 'worker'],
    ] as const) {
      const { keys } = await fleet.#node(id)
      fleet.apply([{ type: 'create', table: 'nodes', object: fleet.record(id, role, {}) }])
      if (role === 'worker') continue
      const node = fleet.store.get('nodes', id)
      if (node !== undefined) fleet.apply(a.keys.certified(fleet.store, node))
      if (!isNew) await keys.file.write(a.keys.dataKey(fleet.store) ?? new Uint8Array())
    }
    return fleet
  }

  get store() {
    return this.machine.store
  }

  record(id: string, Role: 'manager' | 'worker', fields: object) {
    const peerId = this.nodes.get(id)?.key.peerId ?? ''
    return nodeDraft(id, { spec: { Role, Availability: 'active' }, peerId, ...fields })
  }

  async #node(id: string) {
    const key = { ...nodeKey(systemRandom.bytes(32)), nodeId: id }
    await mkdir(join(this.#directory, id))
    const keys = await ClusterKeys.open(join(this.#directory, id), {
      random: systemRandom,
      self: key,
    })
    const node = { key, keys }
    this.nodes.set(id, node)
    return node
  }

  keysOf(id: string): ClusterKeys {
    const found = this.nodes.get(id)
    if (found === undefined) throw new Error(`no node ${id}`)
    return found.keys
  }

  /** What a manager seals and opens by. */
  sealedSpecs(id = 'a'): SealedSpecs {
    return new SealedSpecs({ store: this.store, keys: this.keysOf(id), random: systemRandom })
  }

  /** The swarm as users see it on a node. */
  seen(id = 'a'): OpenedStore {
    return new OpenedStore(this.store, this.sealedSpecs(id))
  }

  apply(actions: readonly Action[]): void {
    const index = this.store.index + 1
    const raise = actions.find((action) => action.type === 'raiseFormat')
    const format = raise?.format ?? formatOf(this.store)
    const data = encodeTransaction(transactionOf(`r${index}`, actions), { format })
    this.log.push(data)
    const [result] = this.machine.apply([{ index, term: 1, data }])
    if (result?.ok === false) throw new SwarmError(result.code, result.message)
  }

  /** Proposes on a manager. */
  write(...actions: readonly Action[]): void {
    this.apply(this.sealedSpecs().sealed(actions))
  }

  /** Takes all steps that the leader `a` would take; gives their names. */
  reseal(): string[] {
    const names: string[] = []
    const parts = { store: this.store, keys: this.keysOf('a'), sealedSpecs: this.sealedSpecs() }
    for (let step = nextStep(parts); step; step = nextStep(parts)) {
      names.push(step.name)
      this.apply(step.actions())
    }
    return names
  }

  async isInSnapshot(text: string): Promise<boolean> {
    return Buffer.from(await bytesOf(this.machine)).includes(text)
  }
}

function keyOf(id: string, box: Uint8Array): Action {
  return { type: 'create', table: 'managerKeys', object: { id, box } }
}

function withEnv(Env: readonly string[] | undefined): ServiceSpec {
  const ContainerSpec = { Image: 'web:1', ...(Env === undefined ? {} : { Env }) }
  return serviceSpec('web', 1, { TaskTemplate: { ContainerSpec } })
}

function createWeb(Env: readonly string[] | undefined): Action {
  return { type: 'create', table: 'services', object: serviceDraft('web', withEnv(Env)) }
}

/** The update that a client makes of what it read. */
function updateWeb(fleet: Fleet, Env: readonly string[] | undefined): Action {
  const { meta, ...service } = fleet.seen().get('services', 'web') ?? fail()
  return {
    type: 'update',
    table: 'services',
    object: { ...service, spec: withEnv(Env) },
    version: meta.version,
  }
}

const webWith = (account: string, Env: readonly string[] = ENV): ServiceSpec => {
  const ContainerSpec = { Image: 'web:1', Env, [ACCOUNT]: account }
  return serviceSpec('web', 1, { TaskTemplate: { ContainerSpec } })
}

const ANN = Buffer.from(JSON.stringify({ username: 'ann', password: MARK })).toString('base64url')

function fail(): never {
  throw new Error('not there')
}

/** A task of the service as it is now, on a node. */
function createTask(fleet: Fleet, id: string, nodeId: string): Action {
  const { spec, specVersion } = fleet.store.get('services', 'web') ?? fail()
  const object = taskDraft(id, { serviceId: 'web', nodeId, spec: spec.TaskTemplate, specVersion })
  return { type: 'create', table: 'tasks', object }
}

function setRole(fleet: Fleet, id: string, Role: 'manager' | 'worker'): void {
  const { meta, spec, ...node } = fleet.store.get('nodes', id) ?? fail()
  const object = { ...node, spec: { ...spec, Role } }
  fleet.apply([{ type: 'update', table: 'nodes', object, version: meta.version }])
}

const envOf = (fleet: Fleet, node = 'a') =>
  fleet.seen(node).get('services', 'web')?.spec.TaskTemplate.ContainerSpec.Env

test('environments are sealed in log and replica; managers and the task’s node read them', async (t) => {
  const fleet = await Fleet.make(t, 2)
  fleet.write(createWeb(ENV))
  fleet.write(createTask(fleet, 'one', 'c'))
  t.false(await fleet.isInSnapshot(MARK))
  t.false(fleet.log.some((entry) => Buffer.from(entry).includes(MARK)))
  t.deepEqual(envOf(fleet), ENV)
  t.deepEqual(envOf(fleet, 'b'), ENV)
  t.is(envOf(fleet, 'c'), undefined)
  t.deepEqual(fleet.seen('b').list('tasks')[0]?.spec.ContainerSpec, { Image: 'web:1', Env: ENV })
  t.deepEqual(fleet.seen('c').list('tasks')[0]?.spec.ContainerSpec, { Image: 'web:1' })
  const task = fleet.store.get('tasks', 'one') ?? fail()
  // As its node's own record has it.
  const kept = JSON.parse(JSON.stringify(task)) as typeof task
  t.deepEqual(environmentOf(kept, fleet.keysOf('c')), ENV)
  t.throws(() => environmentOf(task, fleet.keysOf('d')), { code: 'STORAGE_CORRUPT' })
  const { environmentKey: _key, ...keyless } = task
  t.throws(() => environmentOf(keyless, fleet.keysOf('c')), { code: 'UNAVAILABLE' })
  t.deepEqual(fleet.reseal(), [])
})

test('an environment that stays the same stays the same box, also after a way back', async (t) => {
  const fleet = await Fleet.make(t, 2)
  const box = () => fleet.store.get('services', 'web')?.spec.TaskTemplate.ContainerSpec.SealedEnv
  fleet.write(createWeb(ENV))
  const first = box()
  fleet.write(updateWeb(fleet, ENV))
  t.is(box(), first)
  t.is(fleet.store.get('services', 'web')?.previousSpec, undefined)
  fleet.write(updateWeb(fleet, ['A=2']))
  t.not(box(), first)
  fleet.write(updateWeb(fleet, ENV))
  t.is(box(), first)
  t.deepEqual(fleet.reseal(), [])
  fleet.write(updateWeb(fleet, undefined))
  fleet.write(updateWeb(fleet, []))
  t.is(box(), undefined)
  t.deepEqual(fleet.reseal(), ['unneeded keys'])
  t.deepEqual(fleet.store.list('keys'), [])
})

test('a box that a client sends is no box, and its text stays nowhere', async (t) => {
  const fleet = await Fleet.make(t, 2)
  const { TaskTemplate, ...spec } = withEnv(undefined)
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, SealedEnv: 'mine' }
  const object = serviceDraft('web', { ...spec, TaskTemplate: { ContainerSpec } })
  fleet.write({ type: 'create', table: 'services', object })
  t.deepEqual(fleet.store.get('services', 'web')?.spec, withEnv(undefined))
})

test('what format 1 stored in clear text is sealed without a new task', async (t) => {
  const fleet = await Fleet.make(t, 1)
  fleet.write(createWeb(['OLD=1']))
  fleet.write(createTask(fleet, 'old', 'd'))
  fleet.write(updateWeb(fleet, ENV))
  fleet.write(createTask(fleet, 'one', 'c'), createTask(fleet, 'two', 'd'))
  t.true(await fleet.isInSnapshot(MARK))
  t.deepEqual(fleet.reseal(), [])
  const before = fleet.store.get('services', 'web') ?? fail()

  fleet.apply([raiseFormat('cluster')])
  const steps = ['data key', 'environment', 'end of clear text', 'former data keys']
  t.deepEqual(fleet.reseal(), steps)
  t.false(await fleet.isInSnapshot(MARK))
  const after = fleet.store.get('services', 'web') ?? fail()
  t.is(after.specVersion, before.specVersion)
  t.deepEqual(fleet.seen('b').get('services', 'web')?.spec, before.spec)
  t.deepEqual(fleet.seen('b').get('services', 'web')?.previousSpec, before.previousSpec)
  for (const [id, node, env] of [
    ['old', 'd', ['OLD=1']],
    ['one', 'c', ENV],
    ['two', 'd', ENV],
  ] as const) {
    t.deepEqual(environmentOf(fleet.store.get('tasks', id) ?? fail(), fleet.keysOf(node)), env)
  }
  t.deepEqual(fleet.store.get('tasks', 'one')?.spec, after.spec.TaskTemplate)
  t.is(fleet.store.cluster()?.clearUntil, fleet.store.index - 2)
})

test('who ceases to be a manager cannot read what comes later, and the others read all', async (t) => {
  const fleet = await Fleet.make(t, 2)
  fleet.write({ type: 'create', table: 'services', object: serviceDraft('web', webWith(ANN)) })
  const former = fleet.keysOf('b').dataKey(fleet.store) ?? fail()
  setRole(fleet, 'b', 'worker')
  const version = (): number => versionOfSpec(fleet.store.cluster() ?? fail())
  const before = version()
  t.deepEqual(fleet.reseal(), ['data key', 'keys', 'former data keys'])
  t.is(version(), before, 'users who read the settings can still change them')
  t.deepEqual(envOf(fleet), ENV)
  t.is(envOf(fleet, 'b'), undefined)
  const accounts = ['a', 'b'].map((id) => {
    return fleet.seen(id).get('services', 'web')?.spec.TaskTemplate.ContainerSpec[ACCOUNT]
  })
  t.deepEqual(accounts, [ANN, undefined])
  // It may have kept a copy.
  const secrets = fleet.store.cluster()?.sealedSecrets ?? fail()
  t.throws(() => unsealClusterSecrets(former, secrets), { code: 'STORAGE_CORRUPT' })
  const [row] = fleet.store.list('keys')
  t.not(row?.under, dataKeyFingerprint(former))
  t.truthy(fleet.keysOf('a').tokens(fleet.store).worker)
})

test('an account at a registry is sealed as the environment is, and apart from it', async (t) => {
  const fleet = await Fleet.make(t, 2)
  fleet.write({ type: 'create', table: 'services', object: serviceDraft('web', webWith(ANN)) })
  fleet.write(createTask(fleet, 'one', 'c'))
  const container = () => fleet.store.get('services', 'web')?.spec.TaskTemplate.ContainerSpec
  const first = container()
  t.deepEqual(Object.keys(first ?? {}).toSorted(), ['Image', 'SealedAccount', 'SealedEnv'])
  t.false(await fleet.isInSnapshot(ANN))
  t.false(fleet.log.some((entry) => Buffer.from(entry).includes(ANN)))

  const seen = fleet.seen('b').get('services', 'web') ?? fail()
  t.is(seen.spec.TaskTemplate.ContainerSpec[ACCOUNT], ANN)
  t.false(JSON.stringify(seen).includes('Account'), 'no answer of the API has it')
  t.is(fleet.seen('c').get('services', 'web')?.spec.TaskTemplate.ContainerSpec[ACCOUNT], undefined)
  const task = JSON.parse(JSON.stringify(fleet.store.get('tasks', 'one'))) as Task
  t.is(credentialsOf(task, fleet.keysOf('c')), ANN)
  t.deepEqual(environmentOf(task, fleet.keysOf('c')), ENV)
  t.throws(() => credentialsOf(task, fleet.keysOf('d')), { code: 'STORAGE_CORRUPT' })

  const update = (spec: ServiceSpec): void => {
    const { meta, ...service } = fleet.seen().get('services', 'web') ?? fail()
    const object = { ...service, spec }
    fleet.write({ type: 'update', table: 'services', object, version: meta.version })
  }
  update(webWith(ANN))
  t.deepEqual(container(), first)
  update(webWith('other'))
  t.is(container()?.SealedEnv, first?.SealedEnv)
  t.not(container()?.SealedAccount, first?.SealedAccount)
  // As `service rollback` does.
  update(fleet.seen().get('services', 'web')?.previousSpec ?? fail())
  t.deepEqual(container(), first)
  fleet.write(
    { type: 'remove', table: 'services', id: 'web' },
    { type: 'remove', table: 'tasks', id: 'one' },
  )
  t.deepEqual(fleet.reseal(), ['unneeded keys'])
  t.deepEqual(fleet.store.list('keys'), [])
})

function mount(Target: string, Options?: Record<string, string>): MountSpec {
  const DriverConfig = { Name: 'local', ...(Options === undefined ? {} : { Options }) }
  return { Type: 'volume', Source: 'x', Target, VolumeOptions: { NoCopy: true, DriverConfig } }
}

const CIFS = { type: 'cifs', device: '//nas/x', o: `username=ann,password=${MARK}` }

test('options of volumes that format 1 stored are sealed beside the environment', async (t) => {
  const fleet = await Fleet.make(t, 1)
  const Mounts = [mount('/a', CIFS)]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Env: ENV, Mounts } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  fleet.write({ type: 'create', table: 'services', object: web })
  fleet.write(createTask(fleet, 'one', 'c'))
  fleet.apply([raiseFormat('cluster')])
  t.deepEqual(fleet.reseal().slice(0, 4), [
    ...['data key', 'environment', 'environment', 'end of clear text'],
  ])
  t.false(await fleet.isInSnapshot(MARK))
  t.deepEqual(fleet.seen('b').get('services', 'web')?.spec, web.spec)
  const task = fleet.store.get('tasks', 'one') ?? fail()
  t.deepEqual(mountsOf(task, fleet.keysOf('c')), Mounts)
  t.deepEqual(environmentOf(task, fleet.keysOf('c')), ENV)
})

test('options of volumes are sealed, and whole for users and for the task’s node', async (t) => {
  const fleet = await Fleet.make(t, 2)
  const Mounts = [mount('/a'), mount('/b', {}), mount('/c', CIFS)]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Mounts } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  fleet.write({ type: 'create', table: 'services', object: web })
  fleet.write(createTask(fleet, 'one', 'c'))
  t.false(await fleet.isInSnapshot(MARK))
  t.false(fleet.log.some((entry) => Buffer.from(entry).includes(MARK)))
  t.deepEqual(fleet.seen('b').get('services', 'web')?.spec, web.spec)
  const { meta, ...service } = fleet.seen().get('services', 'web') ?? fail()
  fleet.write({ type: 'update', table: 'services', object: service, version: meta.version })
  t.is(fleet.store.get('services', 'web')?.previousSpec, undefined, 'no task is replaced')
  const task = JSON.parse(JSON.stringify(fleet.store.get('tasks', 'one'))) as Task
  t.deepEqual(mountsOf(task, fleet.keysOf('c')), Mounts)
  t.throws(() => mountsOf(task, fleet.keysOf('d')), { code: 'STORAGE_CORRUPT' })
  t.deepEqual(fleet.reseal(), [])
})

test('a secret is sealed, and its key goes to the nodes of tasks that name it', async (t) => {
  const fleet = await Fleet.make(t, 2)
  const content = Buffer.concat([Buffer.from(MARK), Uint8Array.of(0, 255, 10)])
  const object = { id: 'db', spec: { Name: 'db' }, keyId: '', box: new Uint8Array() }
  t.throws(() => fleet.apply([{ type: 'create', table: 'secrets', object }]), { message: /keyId/ })
  const whole = { ...object, [CONTENT]: new Uint8Array(content) }
  fleet.write({ type: 'create', table: 'secrets', object: whole })
  const secret = () => fleet.store.get('secrets', 'db') ?? fail()
  const { meta: before, ...seen } = fleet.seen('b').get('secrets', 'db') ?? fail()
  t.deepEqual(Buffer.from(seen[CONTENT] ?? []), content)
  t.is(fleet.seen('c').get('secrets', 'db')?.[CONTENT], undefined)
  fleet.write({ type: 'update', table: 'secrets', object: seen, version: before.version })
  t.is(fleet.store.list('keys').length, 1, 'a change of labels leaves the box alone')
  const Secrets = [{ SecretID: 'db', SecretName: 'db', File: { Name: 'db' } }]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Secrets } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  fleet.write({ type: 'create', table: 'services', object: web })
  const waiting = { ...taskDraft('one', { serviceId: 'web', spec: TaskTemplate }), nodeId: '' }
  fleet.write({ type: 'create', table: 'tasks', object: waiting })
  t.is(fleet.store.get('tasks', 'one')?.secretKeys, undefined)
  const { meta, ...task } = fleet.store.get('tasks', 'one') ?? fail()
  const placed = { ...task, nodeId: 'c', desiredState: 'running' } as const
  fleet.write({ type: 'update', table: 'tasks', object: placed, version: meta.version })
  const now = { timestamp: '', message: '' }
  fleet.apply([
    {
      type: 'restartTask',
      predecessor: 'one',
      nodeId: 'c',
      status: { state: 'failed', ...now },
      successorStatus: { state: 'accepted', ...now },
    },
  ])
  const tasks = fleet.store.find('tasks', 'nodeId', 'c')
  t.is(tasks.length, 2)
  for (const own of tasks) {
    t.deepEqual(Buffer.from(secretOf(own, secret(), fleet.keysOf('c'))), content)
    t.throws(() => secretOf(own, secret(), fleet.keysOf('d')), { code: 'STORAGE_CORRUPT' })
  }
  t.throws(() => secretOf(waiting, secret(), fleet.keysOf('c')), { code: 'UNAVAILABLE' })
  t.false(await fleet.isInSnapshot(MARK))
  t.false(fleet.log.some((entry) => Buffer.from(entry).includes(MARK)))
  setRole(fleet, 'b', 'worker')
  t.deepEqual(fleet.reseal(), ['data key', 'keys', 'former data keys'])
  fleet.write(createTask(fleet, 'two', 'd'))
  const later = fleet.store.get('tasks', 'two') ?? fail()
  t.deepEqual(Buffer.from(secretOf(later, secret(), fleet.keysOf('d'))), content)
  fleet.write({ type: 'remove', table: 'secrets', id: 'db' })
  t.deepEqual(fleet.reseal(), ['unneeded keys'])
})

test('format 1 has no place for an account', async (t) => {
  const fleet = await Fleet.make(t, 1)
  fleet.write({ type: 'create', table: 'services', object: serviceDraft('web', webWith(ANN)) })
  t.false(fleet.log.some((entry) => Buffer.from(entry).includes(ANN)))
  t.deepEqual(fleet.store.get('services', 'web')?.spec, withEnv(ENV))
})

test('a promoted manager cannot erase an environment that it cannot read yet', async (t) => {
  const fleet = await Fleet.make(t, 2)
  fleet.write(createWeb(ENV))
  setRole(fleet, 'c', 'manager')
  const scale = (): readonly Action[] => {
    const actions = scaleService(fleet.seen('c'), { id: 'web', replicas: 2, at: '' })
    return fleet.sealedSpecs('c').sealed(actions)
  }
  t.throws(scale, { code: 'UNAVAILABLE', message: /has not received the swarm's data key/ })
  fleet.reseal()
  fleet.apply(scale())
  t.deepEqual(envOf(fleet), ENV)
})
