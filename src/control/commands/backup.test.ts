/** Tests restored services against the real store and control loop. */
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { versionOfSpec } from '../../store/specs/spec-version.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { restoreDefinition, saveDefinitions, parseDefinitions, type SavedObject } from './backup.ts'
import { serviceCounts, updateService } from './commands.ts'
import { resumeService } from '../volumes/restored-volumes.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { withMounts, volume, withTemplate } from '../testing/specs.ts'

const DATABASE = withMounts(serviceSpec('db', 2), volume('data'))

/** Creates a swarm whose nodes n0, n1, … have these hostnames. */
async function createSwarm(hostnames: readonly string[], format?: number): Promise<FakeSwarm> {
  const swarm = new FakeSwarm(1, 24, format)
  for (const [index, hostname] of hostnames.entries()) {
    swarm.addNode(`n${index}`, { description: { ...nodeDraft('').description, hostname } })
  }
  await swarm.start(0)
  return swarm
}

async function backUp(spec: ServiceSpec, format?: number): Promise<SavedObject> {
  const swarm = await createSwarm(['a', 'b'], format)
  const id = swarm.createService(spec)
  await swarm.settle()
  const isJob = (spec.Mode?.ReplicatedJob ?? spec.Mode?.GlobalJob) !== undefined
  for (const task of isJob ? swarm.running(id) : []) swarm.endTask(task, 'complete')
  await swarm.settle()
  return savedService(swarm)
}

function savedService(swarm: FakeSwarm): SavedObject {
  const { objects } = parseDefinitions(saveDefinitions(swarm.store))
  return defined(
    objects.find(({ table }) => table === 'services'),
    'service',
  )
}

async function restore(swarm: FakeSwarm, saved: SavedObject): Promise<string> {
  const restoration = restoreDefinition(swarm.store, saved, { ids: new Map(), at: 'now' })
  const { actions, notes } = defined(restoration, 'restoration')
  swarm.write(actions)
  await swarm.settle()
  return notes.join('\n')
}

async function resume(swarm: FakeSwarm, id: string, slots: Record<number, string> = {}) {
  const chosen = Object.entries(slots).map(([slot, nodeId]) => {
    return [Number(slot), defined(swarm.store.get('nodes', nodeId), nodeId)] as const
  })
  while (swarm.service(id).awaitedVolumes !== undefined) {
    const nodes = { bySlot: new Map(chosen), others: undefined }
    swarm.write(resumeService(swarm.store, swarm.service(id), nodes))
  }
  await swarm.settle()
}

/** Returns the hostnames of the running tasks, ordered by slot. */
function runningHostnames(swarm: FakeSwarm, id: string): (string | undefined)[] {
  const tasks = swarm.running(id).toSorted((a, b) => a.slot - b.slot)
  return tasks.map(({ nodeId }) => swarm.store.get('nodes', nodeId)?.description.hostname)
}

function savedHostnames(saved: SavedObject): string[] {
  return (saved.table === 'services' ? (saved.volumes ?? []) : []).map(({ hostname }) => hostname)
}

for (const format of [2, LATEST_FORMAT]) {
  test(`a service saved in format ${format} waits, then starts on the hosts with its data`, async (t) => {
    const saved = await backUp(DATABASE, format)
    t.deepEqual(savedHostnames(saved).toSorted(), ['a', 'b'])
    const swarm = await createSwarm(['empty', 'b', 'other', 'a'])
    t.regex(await restore(swarm, saved), /waiting for volume data on \w; volume data on \w; /)
    t.deepEqual(swarm.tasks(saved.id), [])
    t.throws(() => swarm.updateService(saved.id, (spec) => spec), { message: /service resume db/ })
    t.deepEqual(
      savedHostnames(savedService(swarm)),
      savedHostnames(saved),
      'a second backup loses nothing',
    )
    await resume(swarm, saved.id)
    t.deepEqual(runningHostnames(swarm, saved.id), savedHostnames(saved))
  })
}

test('a service is not resumed if a slot would start without its data', async (t) => {
  const saved = await backUp(DATABASE)
  const slotOfB = savedHostnames(saved).indexOf('b') + 1
  const swarm = await createSwarm(['a', 'new', 'same', 'same'])
  await restore(swarm, saved)
  await t.throwsAsync(resume(swarm, saved.id), { message: /node b is not in this swarm/ })
  await t.throwsAsync(resume(swarm, saved.id, { 7: 'n1' }), { message: /no volumes for slot 7/ })
  swarm.setAvailability('n1', 'drain')
  const onNew = { [slotOfB]: 'n1' }
  await t.throwsAsync(resume(swarm, saved.id, onNew), { message: /node new is down or drained/ })
  swarm.setAvailability('n1', 'active')
  t.deepEqual(swarm.tasks(saved.id), [])
  await resume(swarm, saved.id, onNew)
  t.is(runningHostnames(swarm, saved.id)[slotOfB - 1], 'new')

  const duplicates = await createSwarm(['a', 'b', 'b'])
  await restore(duplicates, saved)
  await t.throwsAsync(resume(duplicates, saved.id), { message: /several nodes are named b/ })
})

for (const Mode of [{ Replicated: { Replicas: 1 } }, { ReplicatedJob: {} }]) {
  test(`a waiting ${Object.keys(Mode).join()} service can drop a constraint on a lost node`, async (t) => {
    const Placement = { Constraints: ['node.hostname==b'] }
    const saved = await backUp(withTemplate({ ...DATABASE, Mode }, { Placement }))
    const swarm = await createSwarm(['a', 'new'])
    await restore(swarm, saved)
    await t.throwsAsync(resume(swarm, saved.id, { 1: 'n1' }), { message: /--constraint-rm/ })
    swarm.updateService(saved.id, (spec) => withTemplate(spec, { Placement: {} }))
    await swarm.settle()
    t.deepEqual(swarm.tasks(saved.id), [])
    await resume(swarm, saved.id, { 1: 'n1' })
    t.deepEqual(runningHostnames(swarm, saved.id), 'Replicated' in Mode ? ['new'] : [])
  })
}

test('a service with more slots than fit in one transaction is fully resumed', async (t) => {
  const spec = withMounts(serviceSpec('db', 1), volume('data'))
  const volumes = Array.from({ length: 450 }, (_, index) => {
    return { slot: index + 1, hostname: 'b', volumes: ['data'] }
  })
  const swarm = await createSwarm(['a', 'b'])
  await restore(swarm, { table: 'services', id: 'db', spec, volumes })
  await resume(swarm, 'db')
  t.is(swarm.store.list('slotVolumes').length, 450)
  t.deepEqual(runningHostnames(swarm, 'db'), ['b'])
})

test('only node-local volumes make a restored service wait', async (t) => {
  const shared = withMounts(DATABASE, volume('nas', { type: 'nfs', device: ':/nas' }))
  for (const [spec, mustWait] of [
    [serviceSpec('web', 2), false],
    [shared, false],
    [{ ...DATABASE, Mode: { Global: {} } }, true],
  ] as const) {
    const saved = await backUp(spec)
    const swarm = await createSwarm(['a', 'b'])
    t.is((await restore(swarm, saved)) !== '', mustWait)
    t.is(swarm.running(saved.id).length, mustWait ? 0 : 2)
    await resume(swarm, saved.id)
    t.is(swarm.running(saved.id).length, 2)
  }
})

for (const Mode of [{ ReplicatedJob: { MaxConcurrent: 2 } }, { GlobalJob: {} }]) {
  test(`a restored ${Object.keys(Mode).join()} runs only when it is updated`, async (t) => {
    const saved = await backUp({ ...serviceSpec('job'), Mode })
    const swarm = await createSwarm(['a', 'b'])
    t.regex(await restore(swarm, saved), /not run again \(completed tasks in the backup: 2\)/)
    t.deepEqual(swarm.tasks(saved.id), [])
    t.is(serviceCounts(swarm.store, swarm.service(saved.id)).completedTasks, 2)
    swarm.updateService(saved.id, (spec) => spec)
    await swarm.settle()
    t.is(swarm.running(saved.id).length, 2)
  })
}

test('restoring a 0.2.0 backup starts no job, and the user must name each volume’s node', async (t) => {
  const swarm = await createSwarm(['a', 'b'])
  const job = { ...serviceSpec('job'), Mode: { ReplicatedJob: {} } }
  t.regex(await restore(swarm, { table: 'services', id: 'job', spec: job }), /not run again;/)
  await restore(swarm, { table: 'services', id: 'db', spec: DATABASE })
  t.deepEqual(swarm.store.list('tasks'), [])
  await t.throwsAsync(resume(swarm, 'db'), { message: /backup does not record a node/ })
  await resume(swarm, 'db', { 1: 'n1', 2: 'n1' })
  t.deepEqual(runningHostnames(swarm, 'db'), ['b', 'b'])
})

test('an invalid label that an older release stored blocks neither a restore nor an update', async (t) => {
  const swarm = await createSwarm(['a'])
  const Labels = { 'skein.autoscale': 'true', team: 'x' }
  const notes = await restore(swarm, {
    table: 'services',
    id: 'web',
    spec: serviceSpec('web', 1, { Labels }),
  })
  t.regex(notes, /label skein\.autoscale "true" .*; the label was removed/)
  t.deepEqual(swarm.service('web').spec.Labels, { team: 'x' })

  const spec = serviceSpec('old', 1, { Labels })
  swarm.write([{ type: 'create', table: 'services', object: { id: 'old', spec, specVersion: 0 } }])
  const update = (next: ServiceSpec) =>
    updateService(swarm.store, {
      id: 'old',
      version: versionOfSpec(swarm.service('old')),
      spec: next,
      at: 'now',
    })
  t.is(update(serviceSpec('old', 3, { Labels })).length, 1)
  t.throws(() => update({ ...spec, Labels: { 'skein.autoscale': 'yes' } }), {
    code: 'INVALID_ARGUMENT',
  })
})

test('a service that a constraint keeps from its data is told which one to remove', async (t) => {
  const saved = await backUp(DATABASE)
  const Placement = { Constraints: ['node.role!=x', 'node.hostname != b'] }
  const spec = { ...saved.spec, TaskTemplate: { ...saved.spec.TaskTemplate, Placement } }
  const swarm = await createSwarm(['a', 'b'])
  await restore(swarm, { ...saved, spec })
  const message = /\(skein service update --detach --constraint-rm 'node.hostname != b' db\)/
  await t.throwsAsync(resume(swarm, saved.id), { message })
})
