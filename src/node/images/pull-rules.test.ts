/** Tests how the swarm remembers its own image names, which are never looked up on Docker Hub. */
import { readFile, writeFile } from 'node:fs/promises'
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { authorize } from '../../cluster/roles/authorization.ts'
import type { ImageStore } from '../../image/image-store.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { load, open } from '../../image/testing/store-helpers.ts'
import { REPORTED_REPOSITORIES_MAX } from '../../store/report-limits.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { LOCAL_REPOSITORIES_MAX, localRepositoryId } from '../../store/tables/local-repositories.ts'
import { serviceDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { ImageTestCluster, buildImageArchive } from '../testing/image-test-cluster.ts'

const asksHub = (node: ImageStore, name: string): boolean =>
  node.pullPolicy.decide(name, 'hub').sources === 'all'

function report(count: number): Action {
  const ids = Array.from({ length: count }, (_, index) => localRepositoryId(`app${index}`))
  return { type: 'recordRepositories', ids }
}

test('a repository that any node ever named stays local to the swarm', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const manager = await cluster.node('m1')
  const worker = await cluster.node('w1', { loaded: [buildImageArchive('a', 'early:1')] })
  await load(worker, buildImageArchive('b', 'shop/app:1'))
  await worker.commands.tag('shop/app:1', 'docker.io/library/tagged')
  await worker.remove('shop/app:1')
  for (const name of ['early:2', 'shop/app', 'tagged:3']) t.false(asksHub(manager, name), name)
  for (const name of ['shop/other', 'docker.io/shop/app:2']) t.true(asksHub(manager, name), name)
  t.is(
    manager.pullPolicy.decide('shop/app:2', 'hub').reason,
    'Docker Hub is not asked because an image named shop/app was loaded, built or tagged in this ' +
      'swarm; to use its image, run on a manager: skein image pull docker.io/shop/app:2',
  )
})

test('the advice for a pinned image never replaces a name', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const { pullPolicy } = await cluster.node('m1', { loaded: [buildImageArchive('a', 'web:1')] })
  const pinned = `web:1@sha256:${'a'.repeat(64)}`
  t.regex(pullPolicy.decide(pinned, 'hub').reason ?? '', /pull docker\.io\/library\/web@sha256:a+$/)
  t.deepEqual(pullPolicy.decide(pinned, 'swarm'), { sources: 'none' })
})

test('an older service reserves its current image and its rollback image', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const manager = await cluster.node('m1')
  const specFor = (Image: string): ServiceSpec =>
    serviceSpec('app', 1, { TaskTemplate: { ContainerSpec: { Image } } })
  cluster.write({ type: 'create', table: 'services', object: serviceDraft('s1', specFor('app:1')) })
  const { meta, ...service } = defined(cluster.store.get('services', 's1'), 'the service')
  const object = { ...service, spec: specFor('app:2') }
  cluster.write({ type: 'update', table: 'services', object, version: meta.version })
  const asked = ['app:1', 'app:2', 'app:3'].filter((name) => asksHub(manager, name))
  t.deepEqual(asked, ['app:3'])
})

test('every short name counts as local once the record is full', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const manager = await cluster.node('m1')
  await cluster.proposer.propose([report(LOCAL_REPOSITORIES_MAX - 1)])
  t.true(asksHub(manager, 'nginx'))
  await cluster.proposer.propose([
    report(LOCAL_REPOSITORIES_MAX + 9),
    report(LOCAL_REPOSITORIES_MAX + 99),
  ])
  t.is(cluster.store.list('localRepositories').length, LOCAL_REPOSITORIES_MAX)
  t.regex(manager.pullPolicy.decide('nginx', 'hub').reason ?? '', /too many image names/)
  t.deepEqual(await load(manager, buildImageArchive('a', 'web:1')), ['Loaded image: web:1'])
})

test('a worker may report its repositories, but only so many at a time', async (t) => {
  await using cluster = await ImageTestCluster.create()
  await cluster.node('m1')
  await cluster.node('w1')
  t.notThrows(() => authorize(cluster.store, 'w1', [report(REPORTED_REPOSITORIES_MAX)]))
  t.throws(() => authorize(cluster.store, 'w1', [report(1_000)]), { code: 'INVALID_ARGUMENT' })
})

test('names that an earlier release stored are local, even after their removal', async (t) => {
  await using directory = await temporaryDirectory()
  {
    await using images = await open(directory.path)
    await load(images, buildImageArchive('a', 'web:1'))
  }
  const path = `${directory.path}/images.json`
  const { local: _local, ...file } = JSON.parse(await readFile(path, 'utf8')) as { local: unknown }
  await writeFile(path, JSON.stringify(file))
  {
    await using images = await open(directory.path)
    await images.remove('web:1')
  }
  await using images = await open(directory.path)
  t.false(asksHub(images, 'web:2'))
})
