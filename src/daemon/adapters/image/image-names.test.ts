/** What image names mean in a swarm: image stores of several nodes over one replicated table. */
import test from 'ava'
import { until } from '../../../base/testing/until.ts'
import { expel } from '../../../cluster/roles/revocation.ts'
import type { ImageStore } from '../../../image/image-store.ts'
import { load, rejectionOf } from '../../../image/testing/store-steps.ts'
import { IMAGE_NAMES_MAX, imageNameId } from '../../../store/tables/image-names.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { ImageWorld, imageOf } from '../../testing/image-world.ts'

async function digestOf(images: ImageStore, name: string): Promise<string> {
  return (await images.find(name))?.digest ?? ''
}

/** What all of them take `name` for; they must agree. */
async function meaning(name: string, ...nodes: readonly ImageStore[]): Promise<unknown> {
  const found = await Promise.all(nodes.map((images) => images.resolve(name)))
  const digests = new Set(found.map((one) => one?.digest))
  return digests.size === 1 ? [...digests][0] : digests
}

test('what a manager loads under a name decides on all nodes, whatever workers have', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2, w1] = [await world.node('m1'), await world.node('m2'), await world.node('w1')]
  for (const content of ['bad', 'worse']) await load(w1, imageOf(content, 'web:1'))
  const before = world.store.index
  t.deepEqual(
    (await m1.resolve('web:1'))?.origin,
    { nodeId: 'w1' },
    'counts while no manager has it',
  )
  t.is(world.store.index, before, 'workers write nothing')

  t.deepEqual(await load(m1, imageOf('good', 'web:1')), ['Loaded image: web:1'])
  const good = await digestOf(m1, 'web:1')
  t.is(await meaning('web:1', m1, m2, w1), good)
  t.is((await m2.resolve('web:1'))?.origin, undefined)
  t.is((await m2.ensure('web:1')).digest, good)
  const index = world.store.index
  t.deepEqual(await load(m1, imageOf('good', 'web:1')), ['Loaded image: web:1'])
  t.is(world.store.index, index, 'nothing is written when nothing changes')

  const lines = await load(w1, imageOf('worse still', 'web:1'))
  t.regex(lines[0] ?? '', /^web:1: a manager has a different image with this name/)
  t.is(lines.at(-1), 'Loaded image: web:1')
  t.is(await meaning('web:1', m1, m2, w1), good)
})

test('`image tag` on a manager names an image for the swarm, on a worker where no manager has', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2, w1] = [await world.node('m1'), await world.node('m2'), await world.node('w1')]
  await load(m1, imageOf('old', 'web:1'))
  await load(m1, imageOf('good', 'web:2'))
  const good = await digestOf(m1, 'web:2')
  t.deepEqual(await m1.commands.tag('web:2', 'web:1'), [])
  t.is(await meaning('web:1', m1, m2, w1), good)
  await load(w1, imageOf('other', 'own:1'))
  const [warning] = await w1.commands.tag('own:1', 'web:1')
  t.regex(warning ?? '', /^web:1: a manager has a different image with this name/)
  t.is(await meaning('web:1', m1, m2, w1), good)
  t.deepEqual(await w1.commands.tag('own:1', 'own:2'), [])
  t.is(await meaning('own:2', m1, m2, w1), await digestOf(w1, 'own:1'))
  const pinned = await rejectionOf(m1.commands.tag('web:1', `web@${good}`))
  t.regex(pinned.message, /must not include a digest/)
})

test('a worker that becomes a manager does not change what names mean', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, w1] = [await world.node('m1'), await world.node('w1')]
  for (const content of ['1', '2', '3']) await load(w1, imageOf(content, 'web:1', 'own:1'))
  await load(m1, imageOf('good', 'web:1'))
  await until(() => w1.assignedTags().get('docker.io/library/web:1')?.generation === 0)
  world.setRole('w1', 'manager')
  await until(() => world.store.list('imageNames').length === 3)
  t.is(await meaning('web:1', m1, w1), await digestOf(m1, 'web:1'))
  t.is((await m1.resolve('own:1'))?.origin, undefined, 'its other names count now')
})

test('a manager that joins with images of its own adds names, and changes none', async (t) => {
  await using world = await ImageWorld.make(2)
  const m1 = await world.node('m1', { loaded: [imageOf('first', 'web:1')] })
  t.is((await m1.resolve('web:1'))?.origin, undefined, 'the first manager brings names along')
  const index = world.store.index
  await load(m1, imageOf('first', 'web:1'))
  t.is(world.store.index, index)
  const loaded = ['1', '2', '3'].map((content) => imageOf(content, 'web:1', 'more:1'))
  const m2 = await world.node('m2', { loaded })
  t.is(await meaning('web:1', m1, m2), await digestOf(m1, 'web:1'))
  t.is(await meaning('more:1', m1, m2), await digestOf(m2, 'more:1'))
  await load(m2, imageOf('3', 'web:1'))
  t.is(
    await meaning('web:1', m1, m2),
    await digestOf(m2, 'web:1'),
    'until it is loaded there again',
  )
})

test('a name follows its newest image, and goes back when a manager removes that', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2] = [await world.node('m1'), await world.node('m2')]
  await load(m1, imageOf('old', 'web:1'))
  await load(m2, imageOf('new', 'web:1'))
  t.is(await meaning('web:1', m1, m2), await digestOf(m2, 'web:1'))
  await m2.remove('web:1')
  t.is(await meaning('web:1', m1, m2), await digestOf(m1, 'web:1'))
  await m1.remove('web:1')
  t.deepEqual(world.store.list('imageNames'), [])
  t.is(await meaning('web:1', m1, m2), undefined)
})

test('when managers load one name apart from each other, all take the same image', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2, w1] = [await world.node('m1'), await world.node('m2'), await world.node('w1')]
  world.leader = undefined
  await Promise.all([load(m1, imageOf('one', 'web:1')), load(m2, imageOf('other', 'web:1'))])
  world.leader = 'm1'
  await until(() => world.store.list('imageNames').length === 2)
  const isFirst = (await meaning('web:1', m1, m2, w1)) === (await digestOf(m1, 'web:1'))
  const other = isFirst ? m2 : m1
  await load(other, imageOf(isFirst ? 'other' : 'one', 'web:1'))
  t.is(await meaning('web:1', m1, m2, w1), await digestOf(other, 'web:1'), 'it may say so again')
})

test('what is loaded without a leader counts when there is one', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2] = [await world.node('m1'), await world.node('m2')]
  await load(m1, imageOf('old', 'web:1'))
  const old = await digestOf(m1, 'web:1')
  world.leader = undefined
  const [told] = await load(m2, imageOf('new', 'web:1'))
  t.regex(told ?? '', /until the swarm has a leader/)
  t.is(await meaning('web:1', m1, m2), old)
  world.leader = 'm1'
  const fresh = await digestOf(m2, 'web:1')
  await until(async () => (await meaning('web:1', m1, m2)) === fresh)
  t.pass()
})

test('in a swarm that is upgraded, names of managers count then, the newest first', async (t) => {
  await using world = await ImageWorld.make(1)
  const [m1, m2, w1] = [await world.node('m1'), await world.node('m2'), await world.node('w1')]
  await load(m1, imageOf('old', 'web:1'))
  await load(w1, imageOf('a worker’s', 'only:1'))
  await m1.ensure('only:1')
  await load(m2, imageOf('new', 'web:1'))
  t.deepEqual(world.store.list('imageNames'), [])
  t.is((await m2.resolve('only:1'))?.origin, undefined, 'as the older release has it')
  world.raiseFormat()
  await until(() => world.store.list('imageNames').length === 2)
  t.is(await meaning('web:1', m1, m2, w1), await digestOf(m2, 'web:1'))
  t.deepEqual((await m2.resolve('only:1'))?.origin, { nodeId: 'w1' })
})

test('a name outlasts the role of its manager, and any manager can remove it then', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2] = [await world.node('m1'), await world.node('m2')]
  await load(m1, imageOf('good', 'web:1'))
  t.is((await rejectionOf(m2.remove('web:1'))).code, 'NOT_FOUND')
  world.setRole('m1', 'worker')
  await load(m1, imageOf('bad', 'web:1'))
  t.not(await meaning('web:1', m1, m2), await digestOf(m1, 'web:1'))
  t.deepEqual(await m2.remove('web:1'), { untagged: ['web:1'], deleted: [] })
  t.deepEqual(world.store.list('imageNames'), [])
})

test('what a stolen manager says of names is over when it is revoked', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, m2] = [await world.node('m1'), await world.node('m2')]
  await load(m1, imageOf('good', 'web:1'))
  const names = Array.from({ length: 250 }, (_, number) => `bad:${number}`)
  await load(m2, imageOf('bad', 'web:1', ...names))
  t.is(await meaning('web:1', m1), await digestOf(m2, 'web:1'))
  const { store, proposer } = world
  const keys = {
    rotateDataKey: () => [],
    rotateTokens: () => t.fail('only format 1 rotates tokens alone'),
  }
  await expel({ nodeId: 'm1', store, proposer, keys }, 'm2', undefined)
  t.is(await meaning('web:1', m1), await digestOf(m1, 'web:1'))
  t.is(store.list('imageNames').length, 1)
})

test('who gives a name to an image, or takes it away, is noted', async (t) => {
  await using world = await ImageWorld.make(2)
  const [m1, w1] = [await world.node('m1'), await world.node('w1')]
  const requester = { user: 'ann', command: 'image load' }
  await load(m1, imageOf('good', 'web:1'), { requester })
  await load(m1, imageOf('good', 'web:1'), { requester: { ...requester, user: 'nobody' } })
  await load(w1, imageOf('bad', 'web:1'), { requester: { ...requester, user: 'nobody' } })
  await load(m1, imageOf('better', 'web:1'), { requester: { ...requester, user: 'bob' } })
  await m1.remove('web:1', { requester: { ...requester, command: 'image rm' } })
  const notes = world.store.audit().map(({ user, nodeId, command, changes }) => {
    return [user, nodeId, command, ...changes.map(({ action, name }) => `${action} ${name}`)]
  })
  const name = 'docker.io/library/web:1'
  t.deepEqual(notes, [
    ['ann', 'm1', 'image load', `create ${name}`],
    ['bob', 'm1', 'image load', `update ${name}`],
    ['ann', 'm1', 'image rm', `remove ${name}`],
  ])
})

test('names beyond the limit are refused before anything is loaded', async (t) => {
  await using world = await ImageWorld.make(2)
  const m1 = await world.node('m1')
  await load(m1, imageOf('good', 'web:1'))
  const action = (number: number): Action => {
    const name = `docker.io/library/image:${number}`
    const object = { id: imageNameId('gone', name), name, nodeId: 'gone' }
    const rest = { digest: `sha256:${'a'.repeat(64)}`, platforms: [], generation: 1 }
    return { type: 'create', table: 'imageNames', object: { ...object, ...rest } }
  }
  world.write(...Array.from({ length: IMAGE_NAMES_MAX - 1 }, (_, number) => action(number)))
  t.throws(() => world.write(action(IMAGE_NAMES_MAX)), { message: /no more are possible/ })
  const full = await rejectionOf(load(m1, imageOf('more', 'more:1')))
  t.is(full.code, 'RESOURCE_EXHAUSTED')
  t.regex(full.message, /skein image rm/)
  t.is(await digestOf(m1, 'more:1'), '')
  t.deepEqual(await load(m1, imageOf('better', 'web:1')), [
    'The image web:1 already exists, renaming the old one with ID ' +
      `${(await m1.list()).find(({ tags }) => tags.length === 0)?.id} to empty string`,
    'Loaded image: web:1',
  ])
  await m1.remove('image:7')
  t.deepEqual(await load(m1, imageOf('more', 'more:1')), ['Loaded image: more:1'])
})
