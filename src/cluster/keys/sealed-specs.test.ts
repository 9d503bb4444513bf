/* Tests for manager-only data: environments, their keys, and data key rotation on role changes. */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { updateService } from '../../control/commands/commands.ts'
import { createWebhook, webhookUrl } from '../../control/commands/webhook-commands.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { nodeKey, type NodeKey } from '../../identity/node-key.ts'
import { dataKeyFingerprint, unsealClusterSecrets } from '../../identity/sealing.ts'
import { encodeTransaction } from '../../store/codec.ts'
import { LATEST_FORMAT, FIRST_FORMAT, formatOf } from '../../store/format.ts'
import { CREDENTIALS, type MountSpec, type ServiceSpec } from '../../store/specs/spec.ts'
import { StoreStateMachine } from '../../store/state-machine.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  transactionOf,
} from '../../store/testing/fixtures.ts'
import { testLoops } from '../../store/testing/loops.ts'
import { snapshotBytes } from '../../store/testing/replica.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { ClusterKeys } from './cluster-keys.ts'
import {
  decryptCredentials,
  decryptEnvironment,
  decryptMounts,
  decryptSecretContent,
} from './task-secrets.ts'
import { SealedSpecs } from './sealed-specs.ts'
import { raiseFormat } from '../upgrade/format-switch.ts'
import { DecryptedStore } from './decrypted-store.ts'
import { KEY_CLEANUP_DELAY_MS, nextStep, resealingLoop } from './resealing.ts'

const PASSWORD = 'correct horse battery staple'
const ENV = [`PASSWORD=${PASSWORD}`, 'A=1']

/** One replica that all nodes share, and the keys of each node. */
class TestCluster {
  readonly machine = new StoreStateMachine()
  readonly #directory: string
  readonly log: Uint8Array[] = []
  readonly nodes = new Map<string, { readonly key: NodeKey; readonly keys: ClusterKeys }>()

  constructor(directory: string) {
    this.#directory = directory
  }

  /** Creates a swarm of `format` with the managers a and b and the workers c and d. */
  static async create(t: ExecutionContext, format: number = LATEST_FORMAT): Promise<TestCluster> {
    const directory = await mkdtemp(join(tmpdir(), 'skein-environments-'))
    t.teardown(() => rm(directory, { recursive: true }))
    const swarm = new TestCluster(directory)
    const a = await swarm.#node('a')
    const created = await a.keys.create(a.key.peerId)
    const { rootPublicKey, sealedSecrets, certificate, dataKey } = created
    const isNew = format > FIRST_FORMAT
    const cluster = { rootPublicKey, sealedSecrets, ...(isNew ? { clearUntil: 0 } : {}) }
    swarm.apply([
      {
        type: 'create',
        table: 'cluster',
        object: clusterDraft({ ...cluster, format: FIRST_FORMAT }),
      },
      { type: 'create', table: 'nodes', object: swarm.record('a', 'manager', { certificate }) },
      ...(isNew ? [createManagerKey('a', dataKey), raiseFormat('cluster')] : []),
    ])
    for (const [id, role] of [
      ['b', 'manager'],
      ['c', 'worker'],
      ['d', 'worker'],
    ] as const) {
      const { keys } = await swarm.#node(id)
      swarm.apply([{ type: 'create', table: 'nodes', object: swarm.record(id, role, {}) }])
      if (role === 'worker') continue
      const node = swarm.store.get('nodes', id)
      if (node !== undefined) swarm.apply(a.keys.certify(swarm.store, node))
      if (!isNew) await keys.file.write(a.keys.dataKey(swarm.store) ?? new Uint8Array())
    }
    return swarm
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

  /** Returns the `SealedSpecs` of the given node. */
  sealedSpecs(id = 'a'): SealedSpecs {
    return new SealedSpecs({ store: this.store, keys: this.keysOf(id), random: systemRandom })
  }

  /** Returns the store as API users see it on the given node. */
  view(id = 'a'): DecryptedStore {
    return new DecryptedStore(this.store, this.sealedSpecs(id))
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

  /** Seals the actions on manager `a` and applies them. */
  write(...actions: readonly Action[]): void {
    this.apply(this.sealedSpecs().sealed(actions))
  }

  /** Applies every resealing step that the leader `a` would take, and returns their names. */
  reseal(): string[] {
    const names: string[] = []
    const components = {
      store: this.store,
      keys: this.keysOf('a'),
      sealedSpecs: this.sealedSpecs(),
    }
    for (let step = nextStep(components); step; step = nextStep(components)) {
      names.push(step.name)
      this.apply(step.actions())
    }
    return names
  }

  async isInSnapshot(text: string): Promise<boolean> {
    return Buffer.from(await snapshotBytes(this.machine)).includes(text)
  }
}

function createManagerKey(id: string, ciphertext: Uint8Array): Action {
  return { type: 'create', table: 'managerKeys', object: { id, box: ciphertext } }
}

function withEnv(Env: readonly string[] | undefined): ServiceSpec {
  const ContainerSpec = { Image: 'web:1', ...(Env === undefined ? {} : { Env }) }
  return serviceSpec('web', 1, { TaskTemplate: { ContainerSpec } })
}

function createWeb(Env: readonly string[] | undefined): Action {
  return { type: 'create', table: 'services', object: serviceDraft('web', withEnv(Env)) }
}

/** Builds the update that a client would send after reading the service. */
function updateWeb(swarm: TestCluster, Env: readonly string[] | undefined): Action {
  const { meta, ...service } = swarm.view().get('services', 'web') ?? fail()
  return {
    type: 'update',
    table: 'services',
    object: { ...service, spec: withEnv(Env) },
    version: meta.version,
  }
}

const specWithCredentials = (credentials: string, Env: readonly string[] = ENV): ServiceSpec => {
  const ContainerSpec = { Image: 'web:1', Env, [CREDENTIALS]: credentials }
  return serviceSpec('web', 1, { TaskTemplate: { ContainerSpec } })
}

const ANN_CREDENTIALS = Buffer.from(
  JSON.stringify({ username: 'ann', password: PASSWORD }),
).toString('base64url')

function fail(): never {
  throw new Error('expected a value')
}

/** Creates a task on a node from the service's current spec. */
function createTask(swarm: TestCluster, id: string, nodeId: string): Action {
  const { spec, specVersion } = swarm.store.get('services', 'web') ?? fail()
  const object = taskDraft(id, { serviceId: 'web', nodeId, spec: spec.TaskTemplate, specVersion })
  return { type: 'create', table: 'tasks', object }
}

function setRole(swarm: TestCluster, id: string, Role: 'manager' | 'worker'): void {
  const { meta, spec, ...node } = swarm.store.get('nodes', id) ?? fail()
  const object = { ...node, spec: { ...spec, Role } }
  swarm.apply([{ type: 'update', table: 'nodes', object, version: meta.version }])
}

const envOf = (swarm: TestCluster, node = 'a') =>
  swarm.view(node).get('services', 'web')?.spec.TaskTemplate.ContainerSpec.Env

test('environments are encrypted at rest and readable by managers and the task’s node', async (t) => {
  const swarm = await TestCluster.create(t)
  swarm.write(createWeb(ENV))
  swarm.write(createTask(swarm, 'one', 'c'))
  t.false(await swarm.isInSnapshot(PASSWORD))
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes(PASSWORD)))
  t.deepEqual(envOf(swarm), ENV)
  t.deepEqual(envOf(swarm, 'b'), ENV)
  t.is(envOf(swarm, 'c'), undefined)
  t.deepEqual(swarm.view('b').list('tasks')[0]?.spec.ContainerSpec, { Image: 'web:1', Env: ENV })
  t.deepEqual(swarm.view('c').list('tasks')[0]?.spec.ContainerSpec, { Image: 'web:1' })
  const task = swarm.store.get('tasks', 'one') ?? fail()
  // The task as its node reads it back from disk.
  const reloaded = JSON.parse(JSON.stringify(task)) as typeof task
  t.deepEqual(decryptEnvironment(reloaded, swarm.keysOf('c')), ENV)
  t.throws(() => decryptEnvironment(task, swarm.keysOf('d')), { code: 'STORAGE_CORRUPT' })
  const { environmentKey: _key, ...keyless } = task
  t.throws(() => decryptEnvironment(keyless, swarm.keysOf('c')), { code: 'UNAVAILABLE' })
  t.deepEqual(swarm.reseal(), [])
})

test('an unchanged environment keeps its ciphertext, even when a change is reverted', async (t) => {
  const swarm = await TestCluster.create(t)
  const ciphertext = () =>
    swarm.store.get('services', 'web')?.spec.TaskTemplate.ContainerSpec.SealedEnv
  swarm.write(createWeb(ENV))
  const first = ciphertext()
  swarm.write(updateWeb(swarm, ENV))
  t.is(ciphertext(), first)
  t.is(swarm.store.get('services', 'web')?.previousSpec, undefined)
  swarm.write(updateWeb(swarm, ['A=2']))
  t.not(ciphertext(), first)
  swarm.write(updateWeb(swarm, ENV))
  t.is(ciphertext(), first)
  t.deepEqual(swarm.reseal(), [])
  swarm.write(updateWeb(swarm, undefined))
  swarm.write(updateWeb(swarm, []))
  t.is(ciphertext(), undefined)
  t.deepEqual(swarm.reseal(), ['unneeded keys'])
  t.deepEqual(swarm.store.list('keys'), [])
})

test('a ciphertext that a client sends is discarded', async (t) => {
  const swarm = await TestCluster.create(t)
  const { TaskTemplate, ...spec } = withEnv(undefined)
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, SealedEnv: 'mine' }
  const object = serviceDraft('web', { ...spec, TaskTemplate: { ContainerSpec } })
  swarm.write({ type: 'create', table: 'services', object })
  t.deepEqual(swarm.store.get('services', 'web')?.spec, withEnv(undefined))
})

test('clear text from format 1 is sealed without replacing any task', async (t) => {
  const swarm = await TestCluster.create(t, 1)
  swarm.write(createWeb(['OLD=1']))
  swarm.write(createTask(swarm, 'old', 'd'))
  swarm.write(updateWeb(swarm, ENV))
  swarm.write(createTask(swarm, 'one', 'c'), createTask(swarm, 'two', 'd'))
  t.true(await swarm.isInSnapshot(PASSWORD))
  t.deepEqual(swarm.reseal(), [])
  const before = swarm.store.get('services', 'web') ?? fail()

  swarm.apply([raiseFormat('cluster')])
  const steps = ['data key', 'environment', 'end of clear text', 'former data keys']
  t.deepEqual(swarm.reseal(), steps)
  t.false(await swarm.isInSnapshot(PASSWORD))
  const after = swarm.store.get('services', 'web') ?? fail()
  t.is(after.specVersion, before.specVersion)
  t.deepEqual(swarm.view('b').get('services', 'web')?.spec, before.spec)
  t.deepEqual(swarm.view('b').get('services', 'web')?.previousSpec, before.previousSpec)
  for (const [id, node, env] of [
    ['old', 'd', ['OLD=1']],
    ['one', 'c', ENV],
    ['two', 'd', ENV],
  ] as const) {
    t.deepEqual(decryptEnvironment(swarm.store.get('tasks', id) ?? fail(), swarm.keysOf(node)), env)
  }
  t.deepEqual(swarm.store.get('tasks', 'one')?.spec, after.spec.TaskTemplate)
  t.is(swarm.store.cluster()?.clearUntil, swarm.store.index - 2)
})

test('a demoted manager cannot read later data, and the other managers can read everything', async (t) => {
  const swarm = await TestCluster.create(t)
  swarm.write({
    type: 'create',
    table: 'services',
    object: serviceDraft('web', specWithCredentials(ANN_CREDENTIALS)),
  })
  const former = swarm.keysOf('b').dataKey(swarm.store) ?? fail()
  setRole(swarm, 'b', 'worker')
  const version = (): number => versionOfSpec(swarm.store.cluster() ?? fail())
  const before = version()
  t.deepEqual(swarm.reseal(), ['data key', 'keys', 'former data keys'])
  t.is(
    version(),
    before,
    'the spec version is unchanged, so a pending settings update still applies',
  )
  t.deepEqual(envOf(swarm), ENV)
  t.is(envOf(swarm, 'b'), undefined)
  const credentialsByNode = ['a', 'b'].map((id) => {
    return swarm.view(id).get('services', 'web')?.spec.TaskTemplate.ContainerSpec[CREDENTIALS]
  })
  t.deepEqual(credentialsByNode, [ANN_CREDENTIALS, undefined])
  // The demoted node may have kept a copy of the old key.
  const secrets = swarm.store.cluster()?.sealedSecrets ?? fail()
  t.throws(() => unsealClusterSecrets(former, secrets), { code: 'STORAGE_CORRUPT' })
  const [row] = swarm.store.list('keys')
  t.not(row?.under, dataKeyFingerprint(former))
  t.truthy(swarm.keysOf('a').tokens(swarm.store).worker)
})

test('registry credentials are sealed like the environment, but separately', async (t) => {
  const swarm = await TestCluster.create(t)
  swarm.write({
    type: 'create',
    table: 'services',
    object: serviceDraft('web', specWithCredentials(ANN_CREDENTIALS)),
  })
  swarm.write(createTask(swarm, 'one', 'c'))
  const container = () => swarm.store.get('services', 'web')?.spec.TaskTemplate.ContainerSpec
  const first = container()
  t.deepEqual(Object.keys(first ?? {}).toSorted(), ['Image', 'SealedAccount', 'SealedEnv'])
  t.false(await swarm.isInSnapshot(ANN_CREDENTIALS))
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes(ANN_CREDENTIALS)))

  const visible = swarm.view('b').get('services', 'web') ?? fail()
  t.is(visible.spec.TaskTemplate.ContainerSpec[CREDENTIALS], ANN_CREDENTIALS)
  t.false(
    JSON.stringify(visible).includes('Account'),
    'API responses do not contain the credentials',
  )
  t.is(
    swarm.view('c').get('services', 'web')?.spec.TaskTemplate.ContainerSpec[CREDENTIALS],
    undefined,
  )
  const task = JSON.parse(JSON.stringify(swarm.store.get('tasks', 'one'))) as Task
  t.is(decryptCredentials(task, swarm.keysOf('c')), ANN_CREDENTIALS)
  t.deepEqual(decryptEnvironment(task, swarm.keysOf('c')), ENV)
  t.throws(() => decryptCredentials(task, swarm.keysOf('d')), { code: 'STORAGE_CORRUPT' })

  const update = (spec: ServiceSpec): void => {
    const { meta, ...service } = swarm.view().get('services', 'web') ?? fail()
    const object = { ...service, spec }
    swarm.write({ type: 'update', table: 'services', object, version: meta.version })
  }
  update(specWithCredentials(ANN_CREDENTIALS))
  t.deepEqual(container(), first)
  update(specWithCredentials('other'))
  t.is(container()?.SealedEnv, first?.SealedEnv)
  t.not(container()?.SealedAccount, first?.SealedAccount)
  // Restore the previous spec, as `service rollback` does.
  update(swarm.view().get('services', 'web')?.previousSpec ?? fail())
  t.deepEqual(container(), first)
  swarm.write(
    { type: 'remove', table: 'services', id: 'web' },
    { type: 'remove', table: 'tasks', id: 'one' },
  )
  t.deepEqual(swarm.reseal(), ['unneeded keys'])
  t.deepEqual(swarm.store.list('keys'), [])
})

function mount(Target: string, Options?: Record<string, string>): MountSpec {
  const DriverConfig = { Name: 'local', ...(Options === undefined ? {} : { Options }) }
  return { Type: 'volume', Source: 'x', Target, VolumeOptions: { NoCopy: true, DriverConfig } }
}

const CIFS = { type: 'cifs', device: '//nas/x', o: `username=ann,password=${PASSWORD}` }

test('volume options from format 1 are sealed along with the environment', async (t) => {
  const swarm = await TestCluster.create(t, 1)
  const Mounts = [mount('/a', CIFS)]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Env: ENV, Mounts } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  swarm.write({ type: 'create', table: 'services', object: web })
  swarm.write(createTask(swarm, 'one', 'c'))
  swarm.apply([raiseFormat('cluster')])
  t.deepEqual(swarm.reseal().slice(0, 4), [
    ...['data key', 'environment', 'environment', 'end of clear text'],
  ])
  t.false(await swarm.isInSnapshot(PASSWORD))
  t.deepEqual(swarm.view('b').get('services', 'web')?.spec, web.spec)
  const task = swarm.store.get('tasks', 'one') ?? fail()
  t.deepEqual(decryptMounts(task, swarm.keysOf('c')), Mounts)
  t.deepEqual(decryptEnvironment(task, swarm.keysOf('c')), ENV)
})

test('volume options are sealed, and users and the task’s node can read them', async (t) => {
  const swarm = await TestCluster.create(t)
  const Mounts = [mount('/a'), mount('/b', {}), mount('/c', CIFS)]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Mounts } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  swarm.write({ type: 'create', table: 'services', object: web })
  swarm.write(createTask(swarm, 'one', 'c'))
  t.false(await swarm.isInSnapshot(PASSWORD))
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes(PASSWORD)))
  t.deepEqual(swarm.view('b').get('services', 'web')?.spec, web.spec)
  const { meta, ...service } = swarm.view().get('services', 'web') ?? fail()
  swarm.write({ type: 'update', table: 'services', object: service, version: meta.version })
  t.is(swarm.store.get('services', 'web')?.previousSpec, undefined, 'no task is replaced')
  const task = JSON.parse(JSON.stringify(swarm.store.get('tasks', 'one'))) as Task
  t.deepEqual(decryptMounts(task, swarm.keysOf('c')), Mounts)
  t.throws(() => decryptMounts(task, swarm.keysOf('d')), { code: 'STORAGE_CORRUPT' })
  t.deepEqual(swarm.reseal(), [])
})

test('a secret is sealed, and its key is given to the nodes of tasks that reference it', async (t) => {
  const swarm = await TestCluster.create(t)
  const content = Buffer.concat([Buffer.from(PASSWORD), Uint8Array.of(0, 255, 10)])
  const object = { id: 'db', spec: { Name: 'db' }, keyId: '', box: new Uint8Array() }
  t.throws(() => swarm.apply([{ type: 'create', table: 'secrets', object }]), { message: /keyId/ })
  const withContent = { ...object, [CONTENT]: new Uint8Array(content) }
  swarm.write({ type: 'create', table: 'secrets', object: withContent })
  const secret = () => swarm.store.get('secrets', 'db') ?? fail()
  const { meta: before, ...visible } = swarm.view('b').get('secrets', 'db') ?? fail()
  t.deepEqual(Buffer.from(visible[CONTENT] ?? []), content)
  t.is(swarm.view('c').get('secrets', 'db')?.[CONTENT], undefined)
  swarm.write({ type: 'update', table: 'secrets', object: visible, version: before.version })
  t.is(swarm.store.list('keys').length, 1, 'an update without new content keeps the ciphertext')
  const Secrets = [{ SecretID: 'db', SecretName: 'db', File: { Name: 'db' } }]
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Secrets } }
  const web = serviceDraft('web', serviceSpec('web', 1, { TaskTemplate }))
  swarm.write({ type: 'create', table: 'services', object: web })
  const waiting = { ...taskDraft('one', { serviceId: 'web', spec: TaskTemplate }), nodeId: '' }
  swarm.write({ type: 'create', table: 'tasks', object: waiting })
  t.is(swarm.store.get('tasks', 'one')?.secretKeys, undefined)
  const { meta, ...task } = swarm.store.get('tasks', 'one') ?? fail()
  const placed = { ...task, nodeId: 'c', desiredState: 'running' } as const
  swarm.write({ type: 'update', table: 'tasks', object: placed, version: meta.version })
  const now = { timestamp: '', message: '' }
  swarm.apply([
    {
      type: 'restartTask',
      predecessor: 'one',
      nodeId: 'c',
      status: { state: 'failed', ...now },
      successorStatus: { state: 'accepted', ...now },
    },
  ])
  const tasks = swarm.store.find('tasks', 'nodeId', 'c')
  t.is(tasks.length, 2)
  for (const nodeTask of tasks) {
    t.deepEqual(Buffer.from(decryptSecretContent(nodeTask, secret(), swarm.keysOf('c'))), content)
    t.throws(() => decryptSecretContent(nodeTask, secret(), swarm.keysOf('d')), {
      code: 'STORAGE_CORRUPT',
    })
  }
  t.throws(() => decryptSecretContent(waiting, secret(), swarm.keysOf('c')), {
    code: 'UNAVAILABLE',
  })
  t.false(await swarm.isInSnapshot(PASSWORD))
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes(PASSWORD)))
  setRole(swarm, 'b', 'worker')
  t.deepEqual(swarm.reseal(), ['data key', 'keys', 'former data keys'])
  swarm.write(createTask(swarm, 'two', 'd'))
  const later = swarm.store.get('tasks', 'two') ?? fail()
  t.deepEqual(Buffer.from(decryptSecretContent(later, secret(), swarm.keysOf('d'))), content)
  swarm.write({ type: 'remove', table: 'secrets', id: 'db' })
  t.deepEqual(swarm.reseal(), ['unneeded keys'])
})

test('a successor can read the registry credentials while it awaits its handover', async (t) => {
  const swarm = await TestCluster.create(t)
  const service = serviceDraft('web', specWithCredentials(ANN_CREDENTIALS))
  swarm.write({ type: 'create', table: 'services', object: service })
  const { TaskTemplate: spec } = swarm.store.get('services', 'web')?.spec ?? fail()
  const pending = taskDraft('next', {
    serviceId: 'web',
    nodeId: '',
    spec,
    desiredState: 'ready',
    handover: {},
  })
  swarm.write({ type: 'create', table: 'tasks', object: pending })
  const stored = (): Task => swarm.store.get('tasks', 'next') ?? fail()
  const object = { ...pending, nodeId: 'c' }
  swarm.write({ type: 'update', table: 'tasks', object, version: stored().meta.version })
  t.is(decryptCredentials(stored(), swarm.keysOf('c')), ANN_CREDENTIALS)
})

test('format 1 does not store registry credentials', async (t) => {
  const swarm = await TestCluster.create(t, 1)
  swarm.write({
    type: 'create',
    table: 'services',
    object: serviceDraft('web', specWithCredentials(ANN_CREDENTIALS)),
  })
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes(ANN_CREDENTIALS)))
  t.deepEqual(swarm.store.get('services', 'web')?.spec, withEnv(ENV))
})

test('a promoted manager cannot erase an environment that it cannot read yet', async (t) => {
  const swarm = await TestCluster.create(t)
  swarm.write(createWeb(ENV))
  setRole(swarm, 'c', 'manager')
  const scale = (): readonly Action[] => {
    const { spec: stored, specVersion: version } = defined(
      swarm.view('c').get('services', 'web'),
      'web',
    )
    const spec = { ...stored, Mode: { Replicated: { Replicas: 2 } } }
    const actions = updateService(swarm.view('c'), { id: 'web', version, spec, at: '' })
    return swarm.sealedSpecs('c').sealed(actions)
  }
  t.throws(scale, { code: 'UNAVAILABLE', message: /has not received the swarm's data key/ })
  swarm.reseal()
  swarm.apply(scale())
  t.deepEqual(envOf(swarm), ENV)
})

/** Runs the resealing loop on manager `a`, and records which tables it lists. */
async function startResealing(t: ExecutionContext, swarm: TestCluster) {
  const [clock, store] = [new ManualClock(), swarm.view()]
  const listed: string[] = []
  store.list = (table) => {
    listed.push(table)
    return swarm.store.list(table)
  }
  const propose = (actions: readonly Action[]) => {
    swarm.apply(actions)
    return Promise.resolve({ index: store.index })
  }
  const shared = { store, clock, random: systemRandom, log: silentLogger, proposer: { propose } }
  const loop = resealingLoop({
    ...shared,
    keys: swarm.keysOf('a'),
    sealedSpecs: swarm.sealedSpecs(),
  })
  const handle = testLoops(shared).add(loop)
  t.teardown(() => handle[Symbol.asyncDispose]())
  await clock.advance(1)
  listed.length = 0
  return { clock, listed }
}

test('the leader looks for unused keys only after a key may have lost its last use', async (t) => {
  const swarm = await TestCluster.create(t)
  const { clock, listed } = await startResealing(t, swarm)
  const keysAfter = async (action: Action): Promise<number> => {
    swarm.write(action)
    await clock.advance(2 * KEY_CLEANUP_DELAY_MS)
    return swarm.store.list('keys').length
  }
  t.is(await keysAfter(createWeb(ENV)), 1)
  t.is(await keysAfter(createTask(swarm, 'task', 'c')), 1)
  t.is(await keysAfter(updateWeb(swarm, ['A=2'])), 2)
  t.deepEqual(listed, [])
  t.is(await keysAfter({ type: 'remove', table: 'services', id: 'web' }), 1)
  t.is(await keysAfter({ type: 'remove', table: 'tasks', id: 'task' }), 0)
})

test("only managers can read a webhook's URL, also after the data key has changed", async (t) => {
  const swarm = await TestCluster.create(t)
  const url = 'https://hooks.example/token-of-the-webhook'
  swarm.write(...createWebhook({ id: 'ops', spec: { Name: 'ops', Type: 'json', ForMs: 1 }, url }))
  const urlOn = (id: string): string => webhookUrl(swarm.view(id).list('webhooks')[0] ?? fail())
  t.is(urlOn('b'), url)
  t.throws(() => urlOn('c'), { code: 'UNAVAILABLE' })
  t.false(await swarm.isInSnapshot('hooks.example'))
  t.false(swarm.log.some((entry) => Buffer.from(entry).includes('hooks.example')))
  swarm.apply(swarm.keysOf('a').rotateDataKey(swarm.store))
  t.deepEqual(swarm.reseal(), ['keys', 'former data keys'])
  t.is(urlOn('b'), url)
  swarm.write({ type: 'remove', table: 'webhooks', id: 'ops' })
  t.deepEqual(swarm.reseal(), ['unneeded keys'])
})
