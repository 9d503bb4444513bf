/** Tests the labels, volumes and images of services through the API. */
import { readFileSync } from 'node:fs'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { defined } from '../../base/assert.ts'
import { manager } from '../../cli/testing/skein.ts'
import { withMounts, volume } from '../../control/testing/specs.ts'
import { SERVICE_LABELS } from '../../store/specs/service-labels.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { imagesInUse } from '../images/image-routes.ts'
import { send } from '../testing/client.ts'

const DATABASE = withMounts(serviceSpec('db'), volume('data'))
const PIN = { 'skein.volumes': 'pin' }

async function start(t: ExecutionContext) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const call = (method: string, path: string, body?: unknown) =>
    send(fixture.socketPath, { method, path, body })
  let count = 0
  /** Creates a service, and returns the response's warnings or error. */
  const create = async (spec: ServiceSpec): Promise<string> => {
    const response = await call('POST', '/services/create', { ...spec, Name: `s${count++}` })
    const { Warnings = [], message } = response.json() as { Warnings?: string[]; message?: string }
    return message === undefined ? Warnings.join('\n') : `${response.status} ${message}`
  }
  return { fixture, call, create }
}

test('the pin label is suggested only for a new single replica with local data in a multi-node swarm', async (t) => {
  const { fixture, create } = await start(t)
  t.is(await create(DATABASE), '')
  await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.2' })
  t.regex(await create(DATABASE), /keeps volume data on one node.* label skein\.volumes=pin /)
  t.is(await create({ ...DATABASE, Labels: PIN }), '')
  t.is(await create(DATABASE), '', 'the label of a service that shares the volume applies')
  const replicas = { Mode: { Replicated: { Replicas: 2 } } }
  t.is(await create({ ...withMounts(DATABASE, volume('each')), ...replicas }), '')
  t.is(await create({ ...withMounts(DATABASE, volume('all')), Mode: { Global: {} } }), '')
  t.is(await create(withMounts(DATABASE, volume('nas', { type: 'nfs', device: ':/nas' }))), '')
})

test('a skein label is either applied, rejected or reported in a warning', async (t) => {
  const { call, create } = await start(t)
  const bad = { ...DATABASE, Labels: { 'skein.volumes': 'yes' } }
  t.is(await create(bad), '400 service "s0": label skein.volumes "yes" is not one of "pin", "move"')
  const unknown = { ...DATABASE, Labels: { 'skein.volume': 'pin' } }
  t.regex(await create(unknown), /^label skein\.volume is unknown .*did you mean skein\.volumes\?/)
  const { Version } = (await call('GET', '/services/s1')).json() as { Version: { Index: number } }
  const update = await call('POST', `/services/s1/update?version=${Version.Index}`, {
    ...bad,
    Name: 's1',
  })
  t.regex(update.text, /is not one of \\"pin\\", \\"move\\"/)
  t.regex(await create(serviceSpec('web', 1, { Labels: PIN })), /has no named local volume/)
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Labels: PIN } }
  t.regex(
    await create({ ...DATABASE, TaskTemplate }),
    /^container label skein\.volumes has no effect/,
  )
  const ContainerSpec = { Image: 'web:1', Labels: { 'skein.standy': 'on', 'skein.notes': 'x' } }
  t.is(
    await create({ ...DATABASE, TaskTemplate: { ContainerSpec } }),
    'container label skein.standy has no effect; did you mean the service label skein.standby?',
  )
})

test('rm and prune keep the volume and the image that a rollback needs', async (t) => {
  const { fixture, call, create } = await start(t)
  const { store, proposer } = fixture.swarm
  await call('POST', '/volumes/create', { Name: 'data' })
  await create(DATABASE)
  const stored = () => defined(store.list('services')[0], 'service')
  const oldImage = stored().spec.TaskTemplate.ContainerSpec.Image
  const setState = async (state: 'updating' | 'completed'): Promise<void> => {
    const { meta, spec, ...rest } = stored()
    const next = { ...spec, TaskTemplate: { ContainerSpec: { Image: 'web:2' } } }
    const object = { ...rest, spec: next, updateStatus: { state, startedAt: '', message: '' } }
    await proposer.propose([{ type: 'update', table: 'services', object, version: meta.version }])
  }
  const { id } = defined(store.list('tasks')[0], 'task')
  await proposer.propose([{ type: 'remove', table: 'tasks', id }])
  await setState('updating')
  const prune = `/volumes/prune?filters=${encodeURIComponent('{"all":["true"]}')}`
  const rejected = await call('DELETE', '/volumes/data?force=1')
  t.is(rejected.status, 409)
  t.regex(rejected.text, /volume is in use by the unfinished update of service s0 \(try again/)
  t.deepEqual((await call('POST', prune)).json(), { VolumesDeleted: [], SpaceReclaimed: 0 })
  t.true(imagesInUse(fixture.components).has(oldImage))
  await setState('completed')
  t.like((await call('POST', prune)).json(), { VolumesDeleted: [] })
  t.is((await call('DELETE', '/volumes/data')).status, 204)
  t.false(imagesInUse(fixture.components).has(oldImage))
})

test('prune keeps the volumes of services that have no task, until they are removed', async (t) => {
  const { fixture, call, create } = await start(t)
  const { store, proposer } = fixture.swarm
  const node = defined(store.list('nodes')[0], 'node')
  const Placement = { Constraints: ['node.hostname==none'] }
  const idle = (source: string, changes: Partial<ServiceSpec> = {}): ServiceSpec => {
    const spec = withMounts(serviceSpec('idle', 0, changes), volume(source))
    return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement } }
  }
  await create(idle('db'))
  await create(idle('{{.Service.Name}}-{{.Task.Slot}}'))
  await create(idle('on-{{.Node.ID}}', { Mode: { Global: {} } }))
  await create(idle('job', { Mode: { ReplicatedJob: {} }, Labels: { 'skein.schedule': 'off' } }))
  const { id: serviceId } = defined(store.find('services', 'name', 's0')[0], 'service')
  const here = (name: string) => ({ nodeId: node.id, hostname: 'here', volumes: [name] })
  const left = { abandoned: [here('abandoned')], renamed: [here('db-kept-1')] }
  const object = { id: 'record', serviceId, slot: 1, current: here('db'), ...left }
  await proposer.propose([{ type: 'create', table: 'slotVolumes', object }])
  const needed = ['abandoned', 'db', 'db-kept-1', 'job', `on-${node.id}`, 's1-1', 's1-27']
  for (const Name of [...needed, 'db-kept-2', 's1-x'])
    await call('POST', '/volumes/create', { Name })
  const prune = `/volumes/prune?filters=${encodeURIComponent('{"all":["true"]}')}`
  t.like((await call('POST', prune)).json(), { VolumesDeleted: ['db-kept-2', 's1-x'] })
  // Older clients prune named volumes without asking for all.
  const pruneAsOldClient = async () => (await call('POST', '/v1.41/volumes/prune')).json()
  t.deepEqual(await pruneAsOldClient(), { VolumesDeleted: [], SpaceReclaimed: 0 })
  for (const name of ['s0', 's1', 's2', 's3']) await call('DELETE', `/services/${name}`)
  t.like(await pruneAsOldClient(), { VolumesDeleted: needed })
})

test('a member that cannot read its swarm refuses to prune volumes', async (t) => {
  const { fixture, call } = await start(t)
  await call('POST', '/volumes/create', { Name: 'data' })
  const status = fixture.swarm.status()
  fixture.swarm.status = () => ({ ...status, state: 'locked' })
  const response = await call('POST', '/v1.41/volumes/prune')
  t.is(response.status, 503)
  t.regex(response.text, /cannot tell which volumes/)
  t.is((await call('GET', '/volumes/data')).status, 200)
})

test('the reference lists exactly the labels that Skein supports', (t) => {
  const page = readFileSync(new URL('../../../docs/reference/labels.md', import.meta.url), 'utf8')
  const listed = page.match(/(?<=^\| `)skein\.[^`]+(?=` \| service \|)/gm)
  t.deepEqual(listed?.toSorted(), [...SERVICE_LABELS.keys()].toSorted())
})
