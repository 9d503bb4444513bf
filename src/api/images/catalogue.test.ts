import test from 'ava'
import { imageCopyId } from '../../store/tables/image-copies.ts'
import { send } from '../testing/client.ts'
import { startFixture } from '../testing/fixture.ts'
import type { CatalogueImage } from './catalogue-json.ts'

test('the catalogue lists local and remote images with their services and copies', async (t) => {
  const fixture = await startFixture()
  t.teardown(() => fixture.close())
  const { swarm, images, socketPath } = fixture
  const list = async () =>
    (await send(socketPath, { path: '/skein/images' })).json() as readonly CatalogueImage[]
  images.add('web:1')
  t.like(await list(), [{ Tags: ['web:1'], Services: [], Copies: [] }], 'outside a swarm')

  await send(socketPath, { method: 'POST', path: '/swarm/init', body: {} })
  const body = { Name: 'site', TaskTemplate: { ContainerSpec: { Image: 'web:1' } } }
  await send(socketPath, { method: 'POST', path: '/services/create', body })
  const nodeId = await swarm.addNode({ role: 'worker', host: '127.0.0.2', hostname: 'mast' })
  const Digest = `sha256:${'c'.repeat(64)}`
  const image = `docker.io/library/db:2@${Digest}`
  const object = {
    id: imageCopyId(nodeId, image),
    nodeId,
    image,
    state: 'full',
    message: 'no room',
  } as const
  await swarm.proposer.propose([{ type: 'create', table: 'imageCopies', object }])

  const [remote, local, ...others] = await list()
  t.deepEqual(remote, {
    Digest,
    Tags: ['db:2'],
    Services: [],
    Copies: [
      { NodeID: nodeId, Hostname: 'mast', NodeState: 'ready', State: 'full', Message: 'no room' },
    ],
  })
  t.like(local, {
    Tags: ['web:1'],
    SizeBytes: 1_984_132,
    Services: [{ Name: 'site' }],
    Copies: [{ Hostname: 'goose', State: 'present' }],
  })
  t.deepEqual(others, [])
})
