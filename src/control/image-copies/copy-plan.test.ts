/*
 * Tests that, for any set of nodes and images, copies end up on the right nodes and the planner
 * then goes idle.
 */
import test from 'ava'
import * as fc from 'fast-check'
import { at } from '../../base/assert.ts'
import { StepSlices } from '../../base/time-slices.ts'
import { imageHolders } from '../../store/image-holders.ts'
import { siteOf } from '../../store/specs/node-labels.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import { imageCopyId } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import {
  clusterDraft,
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { COPIES_MIN, MANAGERS_MIN, REJECTIONS_MAX, planCopies } from './copy-plan.ts'

const NOW = Date.parse('2026-01-01T00:00:00Z')
const LOST = { wallMs: NOW, isLost: () => true }
const NOT_LOST = { wallMs: NOW, isLost: () => false }

function imageName(index: number): string {
  return `web:${index}@sha256:${String(index).padStart(64, '0')}`
}

/** A swarm whose nodes carry out the requests in `imageCopies`. */
class TestSwarm {
  readonly store = new Store()
  readonly full = new Set<string>()
  entries = 0

  constructor() {
    writeTo(this.store, { type: 'create', table: 'cluster', object: clusterDraft() })
  }

  addNode(id: string, Role: 'manager' | 'worker', architecture = 'x86_64'): void {
    const { description } = nodeDraft(id)
    const platform = { os: 'linux', architecture }
    const spec = { Role, Availability: 'active' } as const
    const object = nodeDraft(id, { spec, description: { ...description, platform } })
    writeTo(this.store, { type: 'create', table: 'nodes', object })
  }

  setState(id: string, state: 'ready' | 'down'): void {
    const node = this.store.get('nodes', id)
    if (node === undefined) throw new Error(`no node ${id}`)
    const object = { ...node, status: { state, message: '' } }
    writeTo(this.store, { type: 'update', table: 'nodes', object, version: node.meta.version })
  }

  /** Adds a service with image number `index` and running tasks on `nodes`. */
  addService(index: number, nodes: readonly string[], Placement: TaskSpec['Placement'] = {}): void {
    const template = { ContainerSpec: { Image: imageName(index) }, Placement }
    const spec = serviceSpec(`s${index}`, 1, { TaskTemplate: template })
    const tasks = nodes.map((nodeId, slot) => {
      const object = taskDraft(`t${index}-${slot}`, {
        serviceId: `s${index}`,
        slot,
        nodeId,
        spec: template,
      })
      return { type: 'create', table: 'tasks', object } as const
    })
    writeTo(
      this.store,
      { type: 'create', table: 'services', object: serviceDraft(`s${index}`, spec) },
      ...tasks,
    )
  }

  plan(context = LOST): Promise<readonly Action[]> {
    return planCopies(this.store, context, new StepSlices(1_000))
  }

  /** Plans and carries out copies until nothing is left to do. */
  async settle(context = LOST): Promise<void> {
    for (let round = 0; round < 100; round += 1) {
      const actions = await this.plan(context)
      if (actions.length === 0) return
      this.#write(...actions)
      for (const { id, nodeId, state } of this.store.list('imageCopies')) {
        const isRequested =
          state === 'wanted' && this.store.get('nodes', nodeId)?.status.state === 'ready'
        const reported = this.full.has(nodeId) ? ('full' as const) : ('present' as const)
        if (isRequested)
          this.#write({ type: 'observeCopy', id, nodeId, state: reported, message: '' })
      }
    }
    throw new Error('the planner did not converge')
  }

  holders(index: number): readonly Node[] {
    const held = imageHolders(this.store).get(imageName(index).replace(/^.*@/, ''))
    return this.store.list('nodes').filter((node) => held?.get(node.id) === 'present')
  }

  #write(...actions: readonly Action[]): void {
    this.entries += 1
    writeTo(this.store, ...actions)
  }
}

const isUp = (node: Node): boolean => node.status.state === 'ready'
const isManager = (node: Node): boolean => node.spec.Role === 'manager'

const anyNode = fc.record({
  role: fc.constantFrom('manager' as const, 'worker' as const),
  architecture: fc.constantFrom('x86_64', 'x86_64', 'aarch64'),
  isFull: fc.boolean(),
  isDown: fc.boolean(),
  failsLater: fc.boolean(),
})
const anyImage = fc.record({
  holders: fc.uniqueArray(fc.nat(11), { maxLength: 5 }),
  architecture: fc.constantFrom(undefined, 'amd64', 'arm64'),
})

test('each image is kept on two managers and three nodes if enough nodes have space', async (t) => {
  const swarm = fc.record({
    nodes: fc.array(anyNode, { minLength: 1, maxLength: 12 }),
    images: fc.array(anyImage, { minLength: 1, maxLength: 4 }),
    isLost: fc.boolean(),
  })
  const property = fc.property(swarm, async ({ nodes, images, isLost }) => {
    const cluster = new TestSwarm()
    for (const [index, { role, architecture, isFull }] of nodes.entries()) {
      cluster.addNode(`n${index}`, role, architecture)
      if (isFull) cluster.full.add(`n${index}`)
    }
    for (const [index, { holders, architecture }] of images.entries()) {
      const existing = holders.filter((holder) => holder < nodes.length)
      const Platforms =
        architecture === undefined ? [] : [{ OS: 'linux', Architecture: architecture }]
      const nodeIds = existing.map((holder) => `n${holder}`)
      cluster.addService(index, nodeIds, { Platforms })
    }
    const check = (): void => {
      for (const [index, { architecture }] of images.entries()) {
        const present = cluster.holders(index)
        const all = cluster.store.list('nodes')
        const eligible = all.filter((node) => {
          const machine = node.description.platform.architecture === 'aarch64' ? 'arm64' : 'amd64'
          const fits = architecture === undefined || architecture === machine
          return present.includes(node) || (isUp(node) && fits && !cluster.full.has(node.id))
        })
        if (!present.some(isUp)) continue
        const isCounted = isLost ? isUp : () => true
        const [actual, possible] = [present.filter(isCounted), eligible.filter(isCounted)]
        t.true(actual.length >= Math.min(COPIES_MIN, possible.length))
        t.true(
          actual.filter(isManager).length >=
            Math.min(MANAGERS_MIN, possible.filter(isManager).length),
        )
        t.true(present.filter(isUp).length >= Math.min(2, eligible.filter(isUp).length))
      }
    }
    const context = isLost ? LOST : NOT_LOST
    for (const [index, { isDown }] of nodes.entries())
      if (isDown) cluster.setState(`n${index}`, 'down')
    await cluster.settle(context)
    check()
    for (const [index, { failsLater }] of nodes.entries()) {
      cluster.setState(`n${index}`, failsLater ? 'down' : 'ready')
    }
    await cluster.settle(context)
    check()
  })
  await fc.assert(property, { numRuns: 300 })
})

test('a down node’s copy is not replaced yet while two other nodes have the image', async (t) => {
  const cluster = new TestSwarm()
  for (const id of ['m1', 'm2', 'm3', 'm4']) cluster.addNode(id, 'manager')
  cluster.addService(1, ['m1', 'm2', 'm3'])
  await cluster.settle()
  t.is(cluster.entries, 0)
  cluster.setState('m1', 'down')
  t.deepEqual(await cluster.plan(NOT_LOST), [])
  t.is((await cluster.plan(LOST)).length, 1)
  cluster.setState('m2', 'down')
  t.is(
    (await cluster.plan(NOT_LOST)).length,
    1,
    'the last available copy is replicated immediately',
  )
})

test('a worker excluded by constraints gets an image only if no second copy would exist', async (t) => {
  for (const [managers, copies] of [
    [
      ['m1', 'm2'],
      ['m1', 'm2'],
    ],
    [['m1'], ['m1', 'w1']],
  ] as const) {
    const cluster = new TestSwarm()
    for (const id of managers) cluster.addNode(id, 'manager')
    for (const id of ['w1', 'w2']) cluster.addNode(id, 'worker')
    cluster.addService(1, ['m1'], { Constraints: ['node.role==manager'] })
    await cluster.settle()
    const present = cluster.holders(1).map(({ id }) => id.replace('w2', 'w1'))
    t.deepEqual(present.toSorted(), [...copies])
  }
})

test('copies are removed with their service, and prefetched ones when they expire', async (t) => {
  const cluster = new TestSwarm()
  for (const id of ['m1', 'm2', 'w1'])
    cluster.addNode(id, id.startsWith('m') ? 'manager' : 'worker')
  cluster.addService(1, ['m1'])
  const image = imageName(2)
  const keptUntil = new Date(NOW + 1).toISOString()
  const object = {
    id: imageCopyId('w1', image),
    nodeId: 'w1',
    image,
    state: 'wanted',
    message: '',
    keptUntil,
  } as const
  writeTo(cluster.store, { type: 'create', table: 'imageCopies', object })
  await cluster.settle()
  const copyNodes = () =>
    cluster.store
      .list('imageCopies')
      .map(({ nodeId }) => nodeId)
      .toSorted()
  t.deepEqual(copyNodes(), ['m2', 'w1', 'w1'])
  writeTo(
    cluster.store,
    { type: 'remove', table: 'services', id: 's1' },
    { type: 'remove', table: 'tasks', id: 't1-0' },
  )
  await cluster.settle()
  t.deepEqual(copyNodes(), ['w1'])
  await cluster.settle({ wallMs: NOW + 1, isLost: () => true })
  t.deepEqual(copyNodes(), [])
})

test('an image is not requested if no reachable node has it or too many nodes were full', async (t) => {
  const cluster = new TestSwarm()
  for (let index = 0; index < 2 * REJECTIONS_MAX; index += 1) cluster.addNode(`w${index}`, 'worker')
  cluster.addService(1, [])
  cluster.addService(2, ['w0'])
  for (const { id } of cluster.store.list('nodes')) cluster.full.add(id)
  await cluster.settle()
  t.is(cluster.store.list('imageCopies').length, REJECTIONS_MAX)
})

test('in a 300-node swarm, a new image adds one log entry for the plan and one per copy', async (t) => {
  const cluster = new TestSwarm()
  for (let index = 0; index < 300; index += 1)
    cluster.addNode(`n${index}`, index < 5 ? 'manager' : 'worker')
  const tasks = (first: number): string[] =>
    Array.from({ length: 200 }, (_, index) => `n${(first + index) % 300}`)
  for (let index = 0; index < 49; index += 1) cluster.addService(index, tasks(5 + index))
  await cluster.settle()
  const before = cluster.entries
  cluster.addService(49, ['n100'])
  t.is((await cluster.plan(LOST)).length, 2)
  await cluster.settle()
  t.is(cluster.entries - before, 1 + 2)
  const start = process.cpuUsage()
  for (let pass = 0; pass < 10; pass += 1) t.deepEqual(await cluster.plan(LOST), [])
  const passMs = process.cpuUsage(start).user / 10_000
  t.log(`${before} entries for 49 images; a pass over 9,801 tasks takes ${passMs.toFixed(1)} ms`)
})

test('a manager pulls an image from Docker Hub once a task has failed to get it', async (t) => {
  const pullers = async (state: 'preparing' | 'rejected', ImageLookup: 'hub' | 'swarm') => {
    const swarm = new TestSwarm()
    swarm.addNode('m', 'manager')
    swarm.addNode('w', 'worker')
    const spec = { ContainerSpec: { Image: imageName(1) }, ImageLookup }
    const service = serviceDraft('s', serviceSpec('s', 1, { TaskTemplate: spec }))
    const task = taskDraft('t', { serviceId: 's', nodeId: 'w', spec })
    writeTo(
      swarm.store,
      { type: 'create', table: 'services', object: service },
      { type: 'create', table: 'tasks', object: { ...task, status: { ...task.status, state } } },
    )
    await swarm.settle()
    return swarm.holders(1).map(({ id }) => id)
  }
  t.true((await pullers('rejected', 'hub')).includes('m'))
  t.deepEqual(await pullers('preparing', 'hub'), [])
  t.deepEqual(await pullers('rejected', 'swarm'), [])
})

test('spare copies go to sites that have the image, and cross as few uplinks as possible', async (t) => {
  for (const holder of ['north1', 'manager']) {
    const swarm = new TestSwarm()
    swarm.addNode('manager', 'manager')
    for (const site of ['north', 'south', 'east', 'west']) {
      for (const id of [`${site}1`, `${site}2`]) {
        const spec = {
          ...nodeDraft(id).spec,
          Role: 'worker',
          Labels: { 'skein.site': site },
        } as const
        writeTo(swarm.store, { type: 'create', table: 'nodes', object: nodeDraft(id, { spec }) })
      }
    }
    for (let index = 0; index < 5; index++) swarm.addService(index, [holder])
    await swarm.settle()
    for (let index = 0; index < 5; index++) {
      const holders = swarm.holders(index)
      t.deepEqual([holders.length, new Set(holders.map(siteOf)).size], [COPIES_MIN, 2])
    }
  }
})

test('an image is copied only to the canary nodes until it is promoted', async (t) => {
  const cluster = new TestSwarm()
  for (const id of ['n0', 'n1']) cluster.addNode(id, 'manager')
  for (const id of ['n2', 'n3']) cluster.addNode(id, 'worker')
  cluster.addService(1, ['n2'])
  const write = (fields: object): void => {
    const { meta, canary: _canary, ...service } = at(cluster.store.list('services'), 0)
    const object = { ...service, ...fields }
    writeTo(cluster.store, { type: 'update', table: 'services', object, version: meta.version })
  }
  const { spec } = at(cluster.store.list('services'), 0)
  const old = { ...spec, TaskTemplate: { ContainerSpec: { Image: imageName(0) } } }
  const holders = async () => {
    await cluster.settle()
    return cluster.holders(1).map(({ id }) => id)
  }
  write({ spec: old })
  const Labels = { 'skein.update.first': 'node.role==worker' }
  write({ spec: { ...spec, Labels }, canary: { state: 'waiting', sinceIndex: 0 } })
  t.deepEqual(await holders(), ['n2', 'n3'])
  write({})
  t.deepEqual(await holders(), ['n0', 'n1', 'n2', 'n3'])
})
