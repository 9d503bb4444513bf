/** Tests the commands that report and manage image replication. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import test from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import { imageCopyId, type ImageCopy } from '../store/tables/image-copies.ts'
import { nodeDraft, writeTo } from '../store/testing/fixtures.ts'
import { SKEIN, manager, skein } from './testing/skein.ts'

const IMAGE = `web:1@sha256:${'a'.repeat(64)}`

/** Starts a manager with three more nodes: `n2`, `n3` (down) and `n4`. */
async function fourNodeSwarm(): Promise<ApiFixture> {
  const fixture = await manager()
  const { store } = fixture.swarm
  const down = { status: { state: 'down', message: '' } } as const
  const nodes = [nodeDraft('n2'), nodeDraft('n3', down), nodeDraft('n4')]
  writeTo(store, ...nodes.map((object) => ({ type: 'create', table: 'nodes', object }) as const))
  return fixture
}

test('image ls counts the copies of an image, and info warns when there is only one', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { store } = fixture.swarm
  const copies = async (): Promise<string> =>
    (await skein(fixture, 'image', 'ls', '--format', 'json')).out.match(/"Copies":"\d"/)?.[0] ?? ''
  const warnings = async (): Promise<string> => (await skein(fixture, 'info')).err
  await skein(fixture, 'service', 'create', '-d', '--name', 'web', 'web:1')
  t.is(await copies(), '"Copies":"1"')
  t.notRegex(
    await warnings(),
    /image/,
    'a single-node swarm should not warn, because there is no other node to copy to',
  )

  const copy = {
    id: imageCopyId('n2', IMAGE),
    nodeId: 'n2',
    image: IMAGE,
    state: 'full',
    message: 'disk',
  } as const
  writeTo(
    store,
    { type: 'create', table: 'nodes', object: nodeDraft('n2') },
    { type: 'create', table: 'imageCopies', object: copy },
  )
  t.regex(
    await warnings(),
    /WARNING: image web:1 of service web is on one node only, goose \(host-n2 has no disk space\)\n/,
  )
  t.is(await copies(), '"Copies":"1"')
  writeTo(store, { type: 'observeCopy', id: copy.id, nodeId: 'n2', state: 'present', message: '' })
  t.notRegex(await warnings(), /image/)
  t.is(await copies(), '"Copies":"2"')
})

const CONSTRAINT = ['--constraint', 'node.role==worker', '--constraint', 'node.hostname!=host-n4']

test('image prefetch waits until every node that is up has the image', async (t) => {
  const fixture = await fourNodeSwarm()
  t.teardown(() => fixture.close())
  const { store } = fixture.swarm
  const copies = (): readonly ImageCopy[] => store.list('imageCopies')
  const id = imageCopyId('n2', IMAGE)
  const reportCopy = (state: 'present' | 'full', message = ''): void =>
    writeTo(store, { type: 'observeCopy', id, nodeId: 'n2', state, message })

  const detached = await skein(fixture, 'image', 'prefetch', '-d', ...CONSTRAINT, 'web:1')
  t.is(detached.out, `${IMAGE}\n`, detached.err)
  t.deepEqual(
    copies()
      .map((copy) => copy.nodeId)
      .toSorted(),
    ['n2', 'n3'],
  )
  t.true(copies().every(({ keptUntil = '' }) => Date.parse(keptUntil) > Date.now()))

  const child = spawn(SKEIN, ['image', 'prefetch', ...CONSTRAINT, 'web:1'], {
    env: { ...process.env, SKEIN_HOST: `unix://${fixture.socketPath}` },
  })
  let output = ''
  child.stdout.on('data', (chunk: Buffer) => {
    if (output === '') reportCopy('present')
    output += chunk.toString()
  })
  const [exitCode] = (await once(child, 'close')) as [number]
  t.is(exitCode, 0)
  t.regex(output, /^overall progress: 0 out of 2 nodes have the image\nhost-n/)
  t.regex(output, /host-n3: node is down, will fetch when it is back\n/)
  t.regex(output, /overall progress: 1 out of 2 nodes have the image\nhost-n2: done\n$/)

  const other = await skein(
    fixture,
    'image',
    'prefetch',
    '--constraint',
    'node.hostname==host-n3',
    'web:1',
  )
  t.regex(other.out, /^overall progress: 0 out of 1 nodes have the image\nhost-n3: node is down/)

  reportCopy('full', 'images: the disk is full')
  const diskFull = await skein(fixture, 'image', 'prefetch', ...CONSTRAINT, 'web:1')
  t.is(diskFull.exitCode, 1)
  t.regex(diskFull.out, /host-n2: images: the disk is full\n/)

  t.is((await skein(fixture, 'image', 'prefetch', '--cancel', 'web:1')).out, 'web:1\n')
  t.true(copies().every(({ keptUntil }) => keptUntil === undefined))
  const again = await skein(fixture, 'image', 'prefetch', '--cancel', 'web:1')
  t.regex(again.err, /image web:1: not prefetched/)
})

test('image prefetch reports a missing image or an invalid constraint', async (t) => {
  const fixture = await fourNodeSwarm()
  t.teardown(() => fixture.close())
  const errorOutput = async (...args: readonly string[]): Promise<string> => {
    const { exitCode, err } = await skein(fixture, 'image', 'prefetch', ...args)
    t.is(exitCode, 1)
    return err
  }
  t.regex(
    await errorOutput('none:1'),
    /image none:1: not found on any reachable node; .*skein image load.*skein bundle apply/,
  )
  t.regex(
    await errorOutput('--constraint', 'node.role=worker', 'web:1'),
    /expected one operator from ==, !=/,
  )
  t.regex(
    await errorOutput('--constraint', 'node.role==nobody', 'web:1'),
    /no node meets the constraints/,
  )
  t.regex(await errorOutput('--cancel', 'web:1'), /not prefetched/)
  t.is(fixture.swarm.store.list('imageCopies').length, 0)
})

test('an image can be prefetched to more nodes than fit in one transaction', async (t) => {
  const fixture = await fourNodeSwarm()
  t.teardown(() => fixture.close())
  const { store } = fixture.swarm
  for (let index = 0; index < 250; index += 1) {
    writeTo(store, { type: 'create', table: 'nodes', object: nodeDraft(`m${index}`) })
  }
  t.is((await skein(fixture, 'image', 'prefetch', '-d', 'web:1')).exitCode, 0)
  t.is(store.list('imageCopies').length, 254)
})
