import test from 'ava'
import { PeerDeniedError } from '../../image/peers/peer-denied-error.ts'
import { rejectionOf, load } from '../../image/testing/store-helpers.ts'
import { Store } from '../../store/store.ts'
import { serviceDraft, serviceSpec, taskDraft, writeTo } from '../../store/testing/fixtures.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Action, Draft } from '../../store/transactions/transaction.ts'
import { ImageTestCluster, buildImageArchive } from '../testing/image-test-cluster.ts'
import { requiredImages } from './required-images.ts'

function specWithImage(image: string): ServiceSpec {
  return serviceSpec('web', 1, { TaskTemplate: { ContainerSpec: { Image: image } } })
}

function createTask(
  id: string,
  state: Task['status']['state'],
  desiredState: Task['desiredState'],
): Draft<Task> {
  const status = { state, timestamp: '', message: '' }
  return taskDraft(id, { status, desiredState, spec: { ContainerSpec: { Image: `${id}:1` } } })
}

test('services require their current and previous images, and tasks require theirs until they finish', (t) => {
  const store = new Store()
  const tasks = [
    createTask('runs', 'running', 'running'),
    createTask('stops', 'running', 'shutdown'),
    createTask('crashed', 'failed', 'running'),
    createTask('over', 'failed', 'shutdown'),
    createTask('waits', 'pending', 'running'),
  ]
  writeTo(store, {
    type: 'create',
    table: 'services',
    object: serviceDraft('s', specWithImage('web:1')),
  })
  for (const image of ['web:2', 'web:3']) {
    const service = store.get('services', 's')
    if (service === undefined) throw new Error('no service')
    const { version } = service.meta
    const object = { ...service, spec: specWithImage(image) }
    writeTo(store, { type: 'update', table: 'services', object, version })
  }
  writeTo(store, ...tasks.map((object) => ({ type: 'create', table: 'tasks', object }) as const))
  const required = requiredImages(store, [createTask('unreported', 'running', 'running')])
  const images = ['crashed:1', 'runs:1', 'stops:1', 'unreported:1', 'waits:1', 'web:2', 'web:3']
  t.deepEqual([...required].toSorted(), images)
})

test('with skein.download-first=off, a worker requires an old image only while it runs it', (t) => {
  const store = new Store()
  const task = createTask('old', 'running', 'running')
  const service = serviceDraft(task.serviceId, specWithImage('old:1'))
  writeTo(store, { type: 'create', table: 'services', object: service })
  const spec = { ...specWithImage('new:1'), Labels: { 'skein.download-first': 'off' } }
  writeTo(store, {
    type: 'update',
    table: 'services',
    object: { ...service, spec },
    version: store.index,
  })
  writeTo(store, { type: 'create', table: 'tasks', object: task })
  const isKept = (Role: 'manager' | 'worker', ...own: Draft<Task>[]): boolean =>
    requiredImages(store, own, { spec: { Role, Availability: 'active' } }).has('old:1')
  t.deepEqual([isKept('worker'), isKept('worker', task), isKept('manager')], [false, true, true])
})

function assignTask(id: string, nodeId: string, Image: string): Action {
  const object = taskDraft(id, { nodeId, spec: { ContainerSpec: { Image } } })
  return { type: 'create', table: 'tasks', object }
}

const DENIED =
  /^image "[^"]+": denied by another node: a worker may only fetch the images of its own tasks/

test('a worker may fetch only the images of its tasks, and a manager may fetch any', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2] = [await cluster.node('m1'), await cluster.node('m2')]
  const [w1, w2] = [await cluster.node('w1'), await cluster.node('w2')]
  await load(m1, buildImageArchive('web', 'web:1'))
  await load(m1, buildImageArchive('secret', 'secret:1'))
  const digest = (await m1.find('web:1'))?.digest ?? ''
  const denied = await rejectionOf(w1.ensure('web:1'))
  t.is(denied.code, 'UNAVAILABLE', 'the error is retryable')
  t.regex(denied.message, DENIED)
  await t.throwsAsync(w1.obtain('web:1'), { instanceOf: PeerDeniedError })

  cluster.write(assignTask('new', 'w1', `web:1@${digest}`))
  t.is((await w1.ensure(`web:1@${digest}`)).digest, digest)
  t.regex((await rejectionOf(w1.ensure('secret:1'))).message, DENIED)
  t.regex((await rejectionOf(w2.ensure('web:1'))).message, DENIED)
  t.truthy(await m2.ensure('secret:1'))

  await load(w1, buildImageArchive('its own', 'own:1'))
  cluster.write(assignTask('other', 'w2', 'own:1'))
  t.truthy(await w2.ensure('own:1'), 'a name that only a worker has can be fetched')
})

test('a worker may fetch the copies assigned to it, but cannot assign itself one', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const m1 = await cluster.node('m1')
  const [w1, w2] = [await cluster.node('w1'), await cluster.node('w2')]
  await load(m1, buildImageArchive('web', 'web:1'))
  const object = { id: 'copy', nodeId: 'w1', image: 'web:1', state: 'wanted', message: '' } as const
  cluster.write({ type: 'create', table: 'imageCopies', object })
  t.truthy(await w1.ensure('web:1'))
  cluster.write({ type: 'observeCopy', id: 'none', nodeId: 'w2', state: 'wanted', message: '' })
  t.regex((await rejectionOf(w2.ensure('web:1'))).message, DENIED)
})

test('an image is denied once the worker’s last task has finished and cannot run again', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, w1] = [await cluster.node('m1'), await cluster.node('w1')]
  for (const name of ['ended:1', 'again:1']) await load(m1, buildImageArchive(name, name))
  const status = { state: 'failed', timestamp: '', message: '' } as const
  for (const [name, desiredState] of [
    ['ended', 'shutdown'],
    ['again', 'running'],
  ] as const) {
    const spec = { ContainerSpec: { Image: `${name}:1` } }
    const object = taskDraft(name, { nodeId: 'w1', spec, status, desiredState })
    cluster.write({ type: 'create', table: 'tasks', object })
  }
  t.regex((await rejectionOf(w1.ensure('ended:1'))).message, DENIED)
  t.truthy(await w1.ensure('again:1'))
})

test('a node that has not seen a task yet waits for its replica to catch up before responding', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const laggingReplica = new Store()
  const m1 = await cluster.node('m1', { replica: laggingReplica })
  const w1 = await cluster.node('w1')
  await load(m1, buildImageArchive('web', 'web:1'))
  cluster.write(assignTask('new', 'w1', 'web:1'))
  const fetching = w1.ensure('web:1')
  setTimeout(() => laggingReplica.load(cluster.store.image()), 100)
  t.truthy(await fetching)
})

test('while an older release is in the swarm, workers may fetch everything', async (t) => {
  await using cluster = await ImageTestCluster.create(1)
  const [m1, w1] = [await cluster.node('m1'), await cluster.node('w1')]
  await load(m1, buildImageArchive('web', 'web:1'))
  t.truthy(await w1.ensure('web:1'))
})
