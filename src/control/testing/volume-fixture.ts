/** A fake swarm with disks, for tests of the leader's decisions about volumes. */
import { defined } from '../../base/assert.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { SlotVolumes } from '../../store/tables/slot-volumes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { isPending } from '../model/task-state.ts'
import { startNotice } from '../volumes/volume-notices.ts'
import { findNotice } from './notices.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { volume, withMounts } from './specs.ts'

export const MOVE = { 'skein.volumes': 'move' }
export const PIN = { 'skein.volumes': 'pin' }
export const HOURLY = { 'skein.volumes.copy': '0 * * * *' }
export const DOWN_MS = 11_000

export function database(
  Labels: Labels,
  { name = 'db', replicas = 1, source = 'db' } = {},
): ServiceSpec {
  return withMounts(serviceSpec(name, replicas, { Labels }), volume(source))
}

/** Services that start on `n1`. */
export class Fixture {
  readonly swarm: FakeSwarm
  readonly disks: FakeDisks
  ids: string[] = []
  /** The first task of the first service. */
  firstId = ''

  constructor(format?: number) {
    this.swarm = new FakeSwarm(1, 24, format)
    this.disks = new FakeDisks(this.swarm)
  }

  static async start(specs: readonly ServiceSpec[], nodes = 3, format?: number): Promise<Fixture> {
    const fixture = new Fixture(format)
    const { swarm } = fixture
    fixture.disks.start()
    await swarm.start(nodes)
    const others = swarm.store.list('nodes').filter(({ id }) => id !== 'n1')
    for (const { id } of others) swarm.setAvailability(id, 'pause')
    fixture.ids = specs.map((spec) => swarm.createService(spec))
    await swarm.settle(100)
    for (const { id } of others) swarm.setAvailability(id, 'active')
    fixture.firstId = fixture.task.id
    return fixture
  }

  get id(): string {
    return defined(this.ids[0], 'a service')
  }

  get task(): Task {
    return defined(this.swarm.running(this.id)[0], 'a running task')
  }

  get nodes(): string[] {
    return this.ids.flatMap((id) => this.swarm.running(id)).map(({ nodeId }) => nodeId)
  }

  get record(): SlotVolumes {
    return defined(this.swarm.store.find('slotVolumes', 'serviceId', this.id)[0], 'a record')
  }

  get copies(): string[] {
    return (this.record.copies ?? []).map(({ nodeId }) => nodeId)
  }

  get waiting(): string | undefined {
    return this.swarm.tasks(this.id).find(isPending)?.status.err
  }

  get notice(): string | undefined {
    return startNotice(this.swarm.store, this.task)?.message
  }

  get trouble(): string | undefined {
    const args = [this.swarm.store, this.record] as const
    return (findNotice(...args, 'volume-move-stuck') ?? findNotice(...args, 'volume-copy-failing'))
      ?.reason
  }

  get hasEveryWrite(): boolean {
    return this.disks.hasWritesOf(this.task, this.firstId)
  }

  /** Lets time pass in which no task changes its state, and then lets the tasks catch up. */
  async wait(durationMs: number): Promise<void> {
    await this.swarm.settle(10)
    await this.swarm.clock.advance(durationMs)
    await this.swarm.settle(300)
  }

  async drainUntil(phase: string): Promise<void> {
    this.swarm.setAvailability('n1', 'drain')
    const isReached = (): boolean =>
      this.record.move?.phase === phase && this.disks.runningCopies > 0
    for (let step = 0; step < 100 && !isReached(); step += 1) await this.swarm.settle(10)
    if (!isReached()) throw new Error(`the move did not reach the phase ${phase}`)
  }

  async lose(...nodeIds: string[]): Promise<void> {
    for (const nodeId of nodeIds) this.swarm.unreachable.add(nodeId)
    await this.wait(DOWN_MS)
  }

  async reconnect(nodeId: string): Promise<void> {
    this.swarm.unreachable.delete(nodeId)
    await this.wait(1_000)
  }

  label(nodeId: string, Labels: Labels): void {
    this.swarm.updateNode(nodeId, ({ spec }) => ({ spec: { ...spec, Labels } }))
  }

  scale(Replicas: number): void {
    this.swarm.updateService(this.id, (spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }))
  }

  putOtherData(nodeId: string): void {
    this.disks.volumes.set(`${nodeId}/db`, { writes: new Map([['other', 1]]) })
  }
}
