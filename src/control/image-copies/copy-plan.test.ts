/* Whatever nodes and images there are: copies lie where they should, and then nothing is written. */
import test from 'ava'
import * as fc from 'fast-check'
import { imageHolders } from '../../store/image-holders.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import { imageCopyId } from '../../store/tables/image-copies.ts'
import type { Node } from '../../store/tables/nodes.ts'
import {
  nodeDraft,
  serviceDraft,
  serviceSpec,
  taskDraft,
  writeTo,
} from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { COPIES_MIN, MANAGERS_MIN, REFUSALS_MAX, planCopies } from './copy-plan.ts'

const NOW = Date.parse('2026-01-01T00:00:00Z')
const LOST = { wallMs: NOW, isLost: () => true }
const AWAITED = { wallMs: NOW, isLost: () => false }

function imageOf(index: number): string {
  return `web:${index}@sha256:${String(index).padStart(64, '0')}`
}

/** A swarm whose nodes do what rows ask them to. */
class World {
  readonly store = new Store()
  readonly full = new Set<string>()
  entries = 0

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

  /** A service whose image is `index`, with tasks that run on `nodes`. */
  addService(index: number, nodes: readonly string[], Placement: TaskSpec['Placement'] = {}): void {
    const template = { ContainerSpec: { Image: imageOf(index) }, Placement }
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

  /** Plans and lets nodes obey until nothing is left to do. */
  settle(moment = LOST): void {
    for (let round = 0; round < 100; round += 1) {
      const actions = planCopies(this.store, moment)
      if (actions.length === 0) return
      this.#write(...actions)
      for (const { id, nodeId, state } of this.store.list('imageCopies')) {
        const isAsked =
          state === 'wanted' && this.store.get('nodes', nodeId)?.status.state === 'ready'
        const said = this.full.has(nodeId) ? ('full' as const) : ('present' as const)
        if (isAsked) this.#write({ type: 'observeCopy', id, nodeId, state: said, message: '' })
      }
    }
    throw new Error('the planner does not come to rest')
  }

  holders(index: number): readonly Node[] {
    const held = imageHolders(this.store).get(imageOf(index).replace(/^.*@/, ''))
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
  fallsLater: fc.boolean(),
})
const anyImage = fc.record({
  holders: fc.uniqueArray(fc.nat(11), { maxLength: 5 }),
  architecture: fc.constantFrom(undefined, 'amd64', 'arm64'),
})

test('each image lies on two managers and three nodes, as far as there are so many with room', (t) => {
  const swarm = fc.record({
    nodes: fc.array(anyNode, { minLength: 1, maxLength: 12 }),
    images: fc.array(anyImage, { minLength: 1, maxLength: 4 }),
    isLost: fc.boolean(),
  })
  const property = fc.property(swarm, ({ nodes, images, isLost }) => {
    const world = new World()
    for (const [index, { role, architecture, isFull }] of nodes.entries()) {
      world.addNode(`n${index}`, role, architecture)
      if (isFull) world.full.add(`n${index}`)
    }
    for (const [index, { holders, architecture }] of images.entries()) {
      const there = holders.filter((holder) => holder < nodes.length)
      const Platforms =
        architecture === undefined ? [] : [{ OS: 'linux', Architecture: architecture }]
      const nodeIds = there.map((holder) => `n${holder}`)
      world.addService(index, nodeIds, { Platforms })
    }
    const check = (): void => {
      for (const [index, { architecture }] of images.entries()) {
        const present = world.holders(index)
        const all = world.store.list('nodes')
        const mayHave = all.filter((node) => {
          const machine = node.description.platform.architecture === 'aarch64' ? 'arm64' : 'amd64'
          const fits = architecture === undefined || architecture === machine
          return present.includes(node) || (isUp(node) && fits && !world.full.has(node.id))
        })
        if (!present.some(isUp)) continue
        const counts = isLost ? isUp : () => true
        const [has, may] = [present.filter(counts), mayHave.filter(counts)]
        t.true(has.length >= Math.min(COPIES_MIN, may.length))
        t.true(has.filter(isManager).length >= Math.min(MANAGERS_MIN, may.filter(isManager).length))
        t.true(present.filter(isUp).length >= Math.min(2, mayHave.filter(isUp).length))
      }
    }
    const moment = isLost ? LOST : AWAITED
    for (const [index, { isDown }] of nodes.entries())
      if (isDown) world.setState(`n${index}`, 'down')
    world.settle(moment)
    check()
    for (const [index, { fallsLater }] of nodes.entries()) {
      world.setState(`n${index}`, fallsLater ? 'down' : 'ready')
    }
    world.settle(moment)
    check()
  })
  fc.assert(property, { numRuns: 300 })
})

test('a node that is down is waited for while two others have the image', (t) => {
  const world = new World()
  for (const id of ['m1', 'm2', 'm3', 'm4']) world.addNode(id, 'manager')
  world.addService(1, ['m1', 'm2', 'm3'])
  world.settle()
  t.is(world.entries, 0)
  world.setState('m1', 'down')
  t.deepEqual(planCopies(world.store, AWAITED), [])
  t.is(planCopies(world.store, LOST).length, 1)
  world.setState('m2', 'down')
  t.is(planCopies(world.store, AWAITED).length, 1, 'the last copy that is up does not wait')
})

test('a worker that a service is kept away from gets its image only when it would be the last copy', (t) => {
  for (const [managers, copies] of [
    [
      ['m1', 'm2'],
      ['m1', 'm2'],
    ],
    [['m1'], ['m1', 'w1']],
  ] as const) {
    const world = new World()
    for (const id of managers) world.addNode(id, 'manager')
    for (const id of ['w1', 'w2']) world.addNode(id, 'worker')
    world.addService(1, ['m1'], { Constraints: ['node.role==manager'] })
    world.settle()
    const present = world.holders(1).map(({ id }) => id.replace('w2', 'w1'))
    t.deepEqual(present.toSorted(), [...copies])
  }
})

test('copies go with their service, prefetched ones when their time is over', (t) => {
  const world = new World()
  for (const id of ['m1', 'm2', 'w1']) world.addNode(id, id.startsWith('m') ? 'manager' : 'worker')
  world.addService(1, ['m1'])
  const image = imageOf(2)
  const keptUntil = new Date(NOW + 1).toISOString()
  const object = {
    id: imageCopyId('w1', image),
    nodeId: 'w1',
    image,
    state: 'wanted',
    message: '',
    keptUntil,
  } as const
  writeTo(world.store, { type: 'create', table: 'imageCopies', object })
  world.settle()
  const nodesOf = () =>
    world.store
      .list('imageCopies')
      .map(({ nodeId }) => nodeId)
      .toSorted()
  t.deepEqual(nodesOf(), ['m2', 'w1', 'w1'])
  writeTo(
    world.store,
    { type: 'remove', table: 'services', id: 's1' },
    { type: 'remove', table: 'tasks', id: 't1-0' },
  )
  world.settle()
  t.deepEqual(nodesOf(), ['w1'])
  world.settle({ wallMs: NOW + 1, isLost: () => true })
  t.deepEqual(nodesOf(), [])
})

test('an image that no node with a link has is not asked for, nor one that too many had no room for', (t) => {
  const world = new World()
  for (let index = 0; index < 2 * REFUSALS_MAX; index += 1) world.addNode(`w${index}`, 'worker')
  world.addService(1, [])
  world.addService(2, ['w0'])
  for (const { id } of world.store.list('nodes')) world.full.add(id)
  world.settle()
  t.is(world.store.list('imageCopies').length, REFUSALS_MAX)
})

test('a new image in a swarm of 300 nodes costs one entry for the plan and one for each copy', (t) => {
  const world = new World()
  for (let index = 0; index < 300; index += 1)
    world.addNode(`n${index}`, index < 5 ? 'manager' : 'worker')
  const tasks = (first: number): string[] =>
    Array.from({ length: 200 }, (_, index) => `n${(first + index) % 300}`)
  for (let index = 0; index < 49; index += 1) world.addService(index, tasks(5 + index))
  world.settle()
  const before = world.entries
  world.addService(49, ['n100'])
  t.is(planCopies(world.store, LOST).length, 2)
  world.settle()
  t.is(world.entries - before, 1 + 2)
  const start = process.cpuUsage()
  for (let look = 0; look < 10; look += 1) t.deepEqual(planCopies(world.store, LOST), [])
  const lookMs = process.cpuUsage(start).user / 10_000
  t.log(`${before} entries for 49 images; a look at 9,801 tasks takes ${lookMs.toFixed(1)} ms`)
})
