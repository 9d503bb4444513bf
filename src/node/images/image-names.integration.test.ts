/** Tests swarm-wide image names, with several image stores sharing one replicated table. */
import test from 'ava'
import { until } from '../../base/testing/until.ts'
import { expel } from '../../cluster/roles/revocation.ts'
import type { ImageStore } from '../../image/image-store.ts'
import { parsePlatform } from '../../image/oci/platform.ts'
import { load, rejectionOf } from '../../image/testing/store-helpers.ts'
import { archiveOf } from '../../image/testing/wasm-images.ts'
import { IMAGE_NAMES_MAX, imageNameId } from '../../store/tables/image-names.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { ImageTestCluster, buildImageArchive } from '../testing/image-test-cluster.ts'

async function digestOf(images: ImageStore, name: string): Promise<string> {
  return (await images.find(name))?.digest ?? ''
}

/** Returns the digest that all nodes resolve `name` to, or the set of digests if they disagree. */
async function resolveOnAll(name: string, ...nodes: readonly ImageStore[]): Promise<unknown> {
  const found = await Promise.all(nodes.map((images) => images.resolve(name)))
  const digests = new Set(found.map((image) => image?.digest))
  return digests.size === 1 ? [...digests][0] : digests
}

test('a name loaded on a manager applies to all nodes and overrides the workers’ names', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2, w1] = [
    await cluster.node('m1'),
    await cluster.node('m2'),
    await cluster.node('w1'),
  ]
  for (const content of ['bad', 'worse']) await load(w1, buildImageArchive(content, 'web:1'))
  const before = cluster.store.index
  t.deepEqual(
    (await m1.resolve('web:1'))?.origin,
    { nodeId: 'w1' },
    'a worker’s name applies while no manager has it',
  )
  t.is(cluster.store.index, before, 'workers write nothing')

  t.deepEqual(await load(m1, buildImageArchive('good', 'web:1')), ['Loaded image: web:1'])
  const good = await digestOf(m1, 'web:1')
  t.is(await resolveOnAll('web:1', m1, m2, w1), good)
  t.is((await m2.resolve('web:1'))?.origin, undefined)
  t.is((await m2.ensure('web:1')).digest, good)
  const index = cluster.store.index
  t.deepEqual(await load(m1, buildImageArchive('good', 'web:1')), ['Loaded image: web:1'])
  t.is(cluster.store.index, index, 'nothing is written when nothing changes')

  const lines = await load(w1, buildImageArchive('worse still', 'web:1'))
  t.regex(lines[0] ?? '', /^web:1: a manager has a different image with this name/)
  t.is(lines.at(-1), 'Loaded image: web:1')
  t.is(await resolveOnAll('web:1', m1, m2, w1), good)
})

test('`image tag` applies swarm-wide on a manager, and on a worker if no manager has the name', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2, w1] = [
    await cluster.node('m1'),
    await cluster.node('m2'),
    await cluster.node('w1'),
  ]
  await load(m1, buildImageArchive('old', 'web:1'))
  await load(m1, buildImageArchive('good', 'web:2'))
  const good = await digestOf(m1, 'web:2')
  t.deepEqual(await m1.commands.tag('web:2', 'web:1'), [])
  t.is(await resolveOnAll('web:1', m1, m2, w1), good)
  await load(w1, buildImageArchive('other', 'own:1'))
  const [warning] = await w1.commands.tag('own:1', 'web:1')
  t.regex(warning ?? '', /^web:1: a manager has a different image with this name/)
  t.is(await resolveOnAll('web:1', m1, m2, w1), good)
  t.deepEqual(await w1.commands.tag('own:1', 'own:2'), [])
  t.is(await resolveOnAll('own:2', m1, m2, w1), await digestOf(w1, 'own:1'))
  const pinned = await rejectionOf(m1.commands.tag('web:1', `web@${good}`))
  t.regex(pinned.message, /must not include a digest/)
})

test('promoting a worker does not change how names resolve', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, w1] = [await cluster.node('m1'), await cluster.node('w1')]
  for (const content of ['1', '2', '3'])
    await load(w1, buildImageArchive(content, 'web:1', 'own:1'))
  await load(m1, buildImageArchive('good', 'web:1'))
  await until(() => w1.assignedTags().get('docker.io/library/web:1')?.generation === 0)
  cluster.setRole('w1', 'manager')
  await until(() => cluster.store.list('imageNames').length === 3)
  t.is(await resolveOnAll('web:1', m1, w1), await digestOf(m1, 'web:1'))
  t.is((await m1.resolve('own:1'))?.origin, undefined, 'its other names are now swarm-wide')
})

test('a manager that joins with its own images adds names but overrides none', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const m1 = await cluster.node('m1', { loaded: [buildImageArchive('first', 'web:1')] })
  t.is((await m1.resolve('web:1'))?.origin, undefined, 'the first manager’s names are published')
  const index = cluster.store.index
  await load(m1, buildImageArchive('first', 'web:1'))
  t.is(cluster.store.index, index)
  const loaded = ['1', '2', '3'].map((content) => buildImageArchive(content, 'web:1', 'more:1'))
  const m2 = await cluster.node('m2', { loaded })
  t.is(await resolveOnAll('web:1', m1, m2), await digestOf(m1, 'web:1'))
  t.is(await resolveOnAll('more:1', m1, m2), await digestOf(m2, 'more:1'))
  await load(m2, buildImageArchive('3', 'web:1'))
  t.is(
    await resolveOnAll('web:1', m1, m2),
    await digestOf(m2, 'web:1'),
    'loading the image again overrides the name',
  )
})

test('a name resolves to its newest image, and falls back when that image is removed', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2] = [await cluster.node('m1'), await cluster.node('m2')]
  await load(m1, buildImageArchive('old', 'web:1'))
  await load(m2, buildImageArchive('new', 'web:1'))
  t.is(await resolveOnAll('web:1', m1, m2), await digestOf(m2, 'web:1'))
  await m2.remove('web:1')
  t.is(await resolveOnAll('web:1', m1, m2), await digestOf(m1, 'web:1'))
  await m1.remove('web:1')
  t.deepEqual(cluster.store.list('imageNames'), [])
  t.is(await resolveOnAll('web:1', m1, m2), undefined)
})

test('all nodes agree on one image when managers load the same name concurrently', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2, w1] = [
    await cluster.node('m1'),
    await cluster.node('m2'),
    await cluster.node('w1'),
  ]
  cluster.leader = undefined
  await Promise.all([
    load(m1, buildImageArchive('one', 'web:1')),
    load(m2, buildImageArchive('other', 'web:1')),
  ])
  cluster.leader = 'm1'
  await until(() => cluster.store.list('imageNames').length === 2)
  const isFirst = (await resolveOnAll('web:1', m1, m2, w1)) === (await digestOf(m1, 'web:1'))
  const other = isFirst ? m2 : m1
  await load(other, buildImageArchive(isFirst ? 'other' : 'one', 'web:1'))
  t.is(
    await resolveOnAll('web:1', m1, m2, w1),
    await digestOf(other, 'web:1'),
    'the image that was loaded last takes precedence',
  )
})

test('a name loaded without a leader takes effect once there is one', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2] = [await cluster.node('m1'), await cluster.node('m2')]
  await load(m1, buildImageArchive('old', 'web:1'))
  const old = await digestOf(m1, 'web:1')
  cluster.leader = undefined
  const [warning] = await load(m2, buildImageArchive('new', 'web:1'))
  t.regex(warning ?? '', /until the swarm has a leader/)
  t.is(await resolveOnAll('web:1', m1, m2), old)
  cluster.leader = 'm1'
  const fresh = await digestOf(m2, 'web:1')
  await until(async () => (await resolveOnAll('web:1', m1, m2)) === fresh)
  t.pass()
})

test('after an upgrade, the managers’ names apply and the newest one wins', async (t) => {
  await using cluster = await ImageTestCluster.create(1)
  const [m1, m2, w1] = [
    await cluster.node('m1'),
    await cluster.node('m2'),
    await cluster.node('w1'),
  ]
  await load(m1, buildImageArchive('old', 'web:1'))
  await load(w1, buildImageArchive('a worker’s', 'only:1'))
  await m1.ensure('only:1')
  await load(m2, buildImageArchive('new', 'web:1'))
  t.deepEqual(cluster.store.list('imageNames'), [])
  t.is((await m2.resolve('only:1'))?.origin, undefined, 'names resolve as in the older release')
  cluster.raiseFormat()
  await until(() => cluster.store.list('imageNames').length === 2)
  t.is(await resolveOnAll('web:1', m1, m2, w1), await digestOf(m2, 'web:1'))
  t.deepEqual((await m2.resolve('only:1'))?.origin, { nodeId: 'w1' })
})

test('a name survives the demotion of its manager, and any manager can then remove it', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2] = [await cluster.node('m1'), await cluster.node('m2')]
  await load(m1, buildImageArchive('good', 'web:1'))
  t.is((await rejectionOf(m2.remove('web:1'))).code, 'NOT_FOUND')
  cluster.setRole('m1', 'worker')
  await load(m1, buildImageArchive('bad', 'web:1'))
  t.not(await resolveOnAll('web:1', m1, m2), await digestOf(m1, 'web:1'))
  t.deepEqual(await m2.remove('web:1'), { untagged: ['web:1'], deleted: [] })
  t.deepEqual(cluster.store.list('imageNames'), [])
})

test('revoking a compromised manager removes the names it published', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, m2] = [await cluster.node('m1'), await cluster.node('m2')]
  await load(m1, buildImageArchive('good', 'web:1'))
  const names = Array.from({ length: 250 }, (_, number) => `bad:${number}`)
  await load(m2, buildImageArchive('bad', 'web:1', ...names))
  t.is(await resolveOnAll('web:1', m1), await digestOf(m2, 'web:1'))
  const { store, proposer } = cluster
  const keys = {
    rotateDataKey: () => [],
    rotateTokens: () => t.fail('only format 1 rotates tokens alone'),
  }
  await expel({ nodeId: 'm1', store, proposer, keys }, { id: 'm2', wasManager: true }, undefined)
  t.is(await resolveOnAll('web:1', m1), await digestOf(m1, 'web:1'))
  t.is(store.list('imageNames').length, 1)
})

test('assigning or removing an image name is recorded in the audit log', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const [m1, w1] = [await cluster.node('m1'), await cluster.node('w1')]
  const requester = { user: 'ann', command: 'image load' }
  await load(m1, buildImageArchive('good', 'web:1'), { requester })
  await load(m1, buildImageArchive('good', 'web:1'), {
    requester: { ...requester, user: 'nobody' },
  })
  await load(w1, buildImageArchive('bad', 'web:1'), { requester: { ...requester, user: 'nobody' } })
  await load(m1, buildImageArchive('better', 'web:1'), { requester: { ...requester, user: 'bob' } })
  await m1.remove('web:1', { requester: { ...requester, command: 'image rm' } })
  const events = cluster.store.audit().map(({ user, nodeId, command, changes }) => {
    return [user, nodeId, command, ...changes.map(({ action, name }) => `${action} ${name}`)]
  })
  const name = 'docker.io/library/web:1'
  t.deepEqual(events, [
    ['ann', 'm1', 'image load', `create ${name}`],
    ['bob', 'm1', 'image load', `update ${name}`],
    ['ann', 'm1', 'image rm', `remove ${name}`],
  ])
})

test('names beyond the limit are rejected before anything is loaded', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const m1 = await cluster.node('m1')
  await load(m1, buildImageArchive('good', 'web:1'))
  const action = (number: number): Action => {
    const name = `docker.io/library/image:${number}`
    const object = { id: imageNameId('gone', name), name, nodeId: 'gone' }
    const rest = { digest: `sha256:${'a'.repeat(64)}`, platforms: [], generation: 1 }
    return { type: 'create', table: 'imageNames', object: { ...object, ...rest } }
  }
  cluster.write(...Array.from({ length: IMAGE_NAMES_MAX - 1 }, (_, number) => action(number)))
  t.throws(() => cluster.write(action(IMAGE_NAMES_MAX)), { message: /no more are possible/ })
  const full = await rejectionOf(load(m1, buildImageArchive('more', 'more:1')))
  t.is(full.code, 'RESOURCE_EXHAUSTED')
  t.regex(full.message, /skein image rm/)
  t.is(await digestOf(m1, 'more:1'), '')
  t.deepEqual(await load(m1, buildImageArchive('better', 'web:1')), [
    'The image web:1 already exists, renaming the old one with ID ' +
      `${(await m1.list()).find(({ tags }) => tags.length === 0)?.id} to empty string`,
    'Loaded image: web:1',
  ])
  await m1.remove('image:7')
  t.deepEqual(await load(m1, buildImageArchive('more', 'more:1')), ['Loaded image: more:1'])
})

test('a name lists the platforms that a later load adds to its index', async (t) => {
  await using cluster = await ImageTestCluster.create()
  const m1 = await cluster.node('m1')
  for (const count of [1, 2]) {
    const archive = archiveOf('web:1', (layout) => {
      const platforms = ['linux/amd64', 'linux/arm64'].map(parsePlatform)
      const images = platforms.map((platform) => ({ ...layout.image([], { platform }), platform }))
      for (const { digest } of images.slice(count)) layout.drop(digest)
      return layout.index(images)
    })
    await load(m1, archive)
    t.is((await m1.resolve('web:1'))?.platforms.length, count)
  }
})
