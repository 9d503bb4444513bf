/** Tests the survey's routes over real meshes on loopback, and the period of the loss figures. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { MeshReport, StorageReport } from '../../api/nodes/survey-json.ts'
import { send } from '../../api/testing/client.ts'
import { startFixture } from '../../api/testing/fixture.ts'
import { MemoryImages } from '../../api/testing/memory-images.ts'
import { defined } from '../../base/assert.ts'
import { systemClock, type Clock } from '../../base/clock.ts'
import { until } from '../../base/testing/until.ts'
import type { ImageFetch } from '../../image/interfaces.ts'
import type { LinkStats, MeshHost } from '../../mesh/mesh.ts'
import type { PeerState } from '../../mesh/interfaces.ts'
import { connectAll, loopbackMesh, waitUntilConnected } from '../../mesh/testing/swarm.ts'
import { SURVEY_METHOD, IMAGES_MAX } from '../survey-method.ts'
import { LocalLinks } from './local-links.ts'
import { MeshSurvey } from './mesh-survey.ts'
import { unchecked } from '../../base/testing/mesh-methods.ts'

/** A clock that stands still until a test moves it. It is ahead of any connection's start. */
function stoppedClock(): Clock & { nowMs: number } {
  const nowMs = systemClock.monotonicMs() + 3_600_000
  const clock = { ...systemClock, nowMs, monotonicMs: () => clock.nowMs }
  return clock
}

/** Starts the manager `goose`, which serves the API, and a worker with each of the given names. */
async function startSwarm(t: ExecutionContext, names: readonly string[]) {
  const clock = stoppedClock()
  const fixture = await startFixture({
    survey: () => Promise.resolve(surveys.get('goose')),
    context: () => ({ nodeId: id('goose'), store, proposer: swarm.proposer }),
  })
  t.teardown(() => fixture.close())
  const { swarm, socketPath } = fixture
  const { store } = swarm
  swarm.setControlAvailable(true)
  const meshes = new Map<string, MeshHost>()
  const surveys = new Map<string, MeshSurvey>()
  const mesh = (name: string): MeshHost => defined(meshes.get(name), name)
  const id = (name: string): string => mesh(name).self.nodeId
  const images = new MemoryImages()
  const transfers = new Map<string, ImageFetch>()
  const fetches = { all: () => transfers, local: () => transfers, remote: async () => transfers }
  /** The responses that workers have sent. */
  const responses: unknown[] = []
  for (const hostname of ['goose', ...names]) {
    const started = await loopbackMesh()
    t.teardown(() => started.close())
    started.setManagerCheck((caller) => caller === id('goose'))
    meshes.set(hostname, started)
    const nodeId = id(hostname)
    const role = hostname === 'goose' ? 'manager' : 'worker'
    await swarm.addNode({ id: nodeId, role, host: '127.0.0.1', hostname })
    const own = { nodeId, mesh: started, images: { list: () => images.list(), fetches } }
    surveys.set(hostname, new MeshSurvey({ ...fixture.components, ...own, store, clock }))
  }
  connectAll([...meshes.values()])
  await waitUntilConnected([...meshes.values()])
  const serve = (name: string): void =>
    mesh(name).handle(SURVEY_METHOD, async (request) => {
      const response = await defined(surveys.get(name), name).answer(request)
      responses.push(response)
      return response
    })
  const get = (path: string) => send(socketPath, { path })
  const links = async () => (await get('/skein/mesh')).json() as MeshReport
  const storage = async (name: string) =>
    (await get(`/skein/nodes/${name}/storage`)).json() as StorageReport
  return { swarm, clock, mesh, id, images, transfers, responses, serve, get, links, storage }
}

test('a manager reports each link once, including those between workers', async (t) => {
  const { serve, links, id } = await startSwarm(t, ['a', 'b'])
  serve('a')
  serve('b')
  const { Links, Warnings } = await links()
  t.deepEqual(Warnings, [])
  t.deepEqual(
    Links.map(({ Way }) => Way),
    ['direct', 'direct', 'direct'],
  )
  t.true(Links.some(({ Nodes }) => Nodes.includes(id('a')) && Nodes.includes(id('b'))))
})

test('nodes that run an older release, send nonsense or are gone are named', async (t) => {
  const { mesh, id, links, storage } = await startSwarm(t, ['old', 'odd', 'gone'])
  mesh('odd').handle(unchecked(SURVEY_METHOD.name), () => Promise.resolve([{ nodeId: 1 }]))
  await mesh('gone').close()
  await until(() => mesh('goose').peer(id('gone'))?.reachable === false)
  const { Links, Warnings } = await links()
  t.deepEqual(Warnings, [
    'node gone is not included: this node has no link to it',
    'node odd is not included: its response is invalid',
    'node old is not included: it is still starting, or runs a release that cannot report its links',
  ])
  t.is(Links.find(({ Nodes }) => Nodes.includes(id('gone')))?.Way, 'none')
  t.deepEqual(await storage('gone'), { Warnings: Warnings.slice(0, 1) })
})

test('a worker cannot invent nodes or overrule a newer reading', async (t) => {
  const { mesh, id, links, clock } = await startSwarm(t, ['odd'])
  const claims = [id('goose'), id('odd'), 'stranger'].map((nodeId) => ({ nodeId, isUp: false }))
  mesh('odd').handle(SURVEY_METHOD, () => Promise.resolve(claims))
  await links()
  clock.nowMs += 1
  t.deepEqual(
    (await links()).Links.map(({ Way }) => Way),
    ['direct'],
  )
})

test('responses are reused, and for much longer on a metered link', async (t) => {
  const { swarm, serve, links, clock, responses, id } = await startSwarm(t, ['a'])
  serve('a')
  await Promise.all([links(), links()])
  t.is(responses.length, 1)
  clock.nowMs += 2_000
  await links()
  t.is(responses.length, 2)

  const { meta, ...node } = defined(swarm.store.get('nodes', id('a')), 'a')
  const object = { ...node, spec: { ...node.spec, Labels: { 'skein.link': 'metered' } } }
  await swarm.proposer.propose([{ type: 'update', table: 'nodes', object, version: meta.version }])
  clock.nowMs += 50_000
  const [link] = (await links()).Links
  t.is(responses.length, 2)
  t.true(link?.IsMetered)
  t.is(Math.round((link?.AgeMs ?? 0) / 1000), 50)
  clock.nowMs += 11_000
  await links()
  t.is(responses.length, 3)
})

test('an old reading does not keep the links of a dead node alive', async (t) => {
  const { swarm, serve, links, clock, id } = await startSwarm(t, ['a', 'b'])
  serve('a')
  await links()
  const { meta, ...node } = defined(swarm.store.get('nodes', id('b')), 'b')
  const object = { ...node, status: { state: 'down', message: '' } } as const
  await swarm.proposer.propose([{ type: 'update', table: 'nodes', object, version: meta.version }])
  clock.nowMs += 1
  t.is((await links()).Links.find(({ Nodes }) => !Nodes.includes(id('goose')))?.Way, 'none')
})

test('a worker reports only on itself, and answers only managers', async (t) => {
  const { swarm, serve, links, get, responses, mesh, id } = await startSwarm(t, ['a', 'b'])
  serve('a')
  await t.throwsAsync(mesh('b').request(id('a'), SURVEY_METHOD, { topic: 'links' }), {
    code: 'PERMISSION_DENIED',
  })
  await t.throwsAsync(
    mesh('goose').request(id('a'), unchecked(SURVEY_METHOD.name), { topic: 'keys' }),
    {
      code: 'INVALID_ARGUMENT',
    },
  )
  swarm.setControlAvailable(false)
  const { Links, Warnings } = await links()
  t.is(Links.length, 2)
  t.regex(Warnings.join(), /only this node is included/)
  t.regex((await get('/skein/nodes/a/storage')).text, /only a manager/)
  t.regex((await get('/skein/nodes/goose/storage')).text, /"Storage".*"Warnings":\[\]/)
  t.is((await get('/skein/nodes/nobody/storage')).status, 404)
  t.deepEqual(responses, [])
})

test('storage has the disk, images and transfers, and sends the images only once', async (t) => {
  const { serve, storage, images, transfers, responses, clock, id } = await startSwarm(t, ['a'])
  serve('a')
  images.add('web:1')
  const fetch = { doneBytes: 5, totalBytes: 9, nodeIds: [id('goose')], registry: undefined }
  transfers.set('db:1', fetch)
  const first = defined((await storage('a')).Storage, 'storage')
  t.true(first.DiskUsedBytes > 0 && first.DiskUsedBytes <= first.DiskSizeBytes)
  t.like(first.Images, [{ Tags: ['web:1'], SizeBytes: 1_984_132 }])
  t.deepEqual(first.Transfers, [{ Image: 'db:1', DoneBytes: 5, TotalBytes: 9, Sources: ['goose'] }])

  clock.nowMs += 2_000
  t.deepEqual((await storage('a')).Storage?.Images, first.Images)
  t.deepEqual(
    responses.map((response) => JSON.stringify(response).includes('web:1')),
    [true, false],
  )

  for (let index = 0; index < IMAGES_MAX; index++) images.add(`more:${index}`)
  clock.nowMs += 2_000
  const { Storage, Warnings } = await storage('a')
  t.is(Storage?.Images.length, IMAGES_MAX)
  t.deepEqual(Warnings, ['only the largest 200 of 201 images are listed'])
})

test('an image also has the names under which the node’s tasks use it', async (t) => {
  const fixture = await startFixture({ survey: () => Promise.resolve(survey) })
  t.teardown(() => fixture.close())
  const { swarm, images, components, socketPath } = fixture
  await send(socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  await using mesh = await loopbackMesh()
  const { nodeId } = swarm.status()
  const survey: MeshSurvey = new MeshSurvey({ ...components, nodeId, store: swarm.store, mesh })
  const digest = `sha256:${'a'.repeat(64)}`
  images.add('web:1', digest)
  const body = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: `alias:2@${digest}` } } }
  await send(socketPath, { method: 'POST', path: '/services/create', body })
  await until(() => swarm.store.find('tasks', 'nodeId', nodeId).length > 0)
  const response = await send(socketPath, { path: '/skein/nodes/goose/storage' })
  t.deepEqual((response.json() as StorageReport).Storage?.Images[0]?.Tags, ['alias:2', 'web:1'])
})

function peer(nodeId: string, state: Partial<PeerState> = {}): PeerState {
  return { nodeId, link: 'up', reachable: true, sinceMs: 0, ...state }
}

test('only links that are up or missing are read', (t) => {
  const peers = () => [
    peer('relayed', { via: 'hub', rttMs: 7 }),
    peer('missing', { link: 'connecting', reachable: false }),
    peer('opening', { link: 'connecting' }),
    peer('unneeded', { link: 'none' }),
  ]
  t.deepEqual(new LocalLinks({ peers, measure: () => undefined }, systemClock).read(), [
    { nodeId: 'relayed', isUp: true, via: 'hub', delayMs: 7 },
    { nodeId: 'missing', isUp: false },
  ])
})

test('loss covers the whole connection at first, and then the last minutes', (t) => {
  const clock = stoppedClock()
  let counters = { upSinceMs: 0, sentPackets: 0, repeatedPackets: 0, spuriousPackets: 0 }
  const rest = { rttMs: 1, queueMs: 0, sentBytes: 0, receivedBytes: 0, packetBytes: 1500 }
  const measure = (): LinkStats => ({ ...rest, ...counters })
  const links = new LocalLinks({ peers: () => [peer('a')], measure }, clock)
  const readAt = (minutes: number, change: Partial<typeof counters>) => {
    clock.nowMs = minutes * 60_000
    counters = { ...counters, ...change }
    const { sent, retransmitted, periodMs } = defined(links.read()[0]?.packets, 'packets')
    return `${retransmitted}/${sent} in ${periodMs / 60_000}`
  }
  t.is(readAt(100, { sentPackets: 9_000, repeatedPackets: 900 }), '900/9000 in 100')
  t.is(readAt(102, { sentPackets: 9_100 }), '900/9100 in 102', 'too few packets for a new period')
  t.is(readAt(103, { sentPackets: 9_300, repeatedPackets: 903 }), '3/300 in 3')
  const reconnected = { upSinceMs: 104 * 60_000, sentPackets: 10, repeatedPackets: 0 }
  t.is(readAt(105, reconnected), '0/10 in 1')
  t.is(readAt(106, { sentPackets: 50, repeatedPackets: 5, spuriousPackets: 4 }), '1/50 in 2')
})
