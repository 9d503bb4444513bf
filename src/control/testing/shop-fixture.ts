/** A fake swarm with disks and several sites, for tests of `skein.replicas-per-site`. */
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { isStandby } from '../model/task-state.ts'
import { FakeDisks } from './fake-disks.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPlanner } from './planner-oracle.ts'
import { watchSites } from './site-oracle.ts'

/** Returns the spec with the label, or without it if `count` is undefined. */
export function perSite(spec: ServiceSpec, count: number | undefined): ServiceSpec {
  const { [PER_SITE_LABEL]: _value, ...others } = spec.Labels ?? {}
  const own = count === undefined ? {} : { [PER_SITE_LABEL]: String(count) }
  return { ...spec, Labels: { ...others, ...own } }
}

/** The leader `n0` has no site. The first letter of every other node's ID is its first site. */
export class Shops {
  readonly swarm: FakeSwarm
  readonly disks: FakeDisks

  constructor(seed: number) {
    this.swarm = new FakeSwarm(seed)
    this.disks = new FakeDisks(this.swarm)
  }

  static async start(nodeIds = ['a1', 'a2', 'b1', 'b2'], seed = 1): Promise<Shops> {
    const shops = new Shops(seed)
    shops.disks.start()
    watchPlanner(shops.swarm)
    watchSites(shops.swarm, shops.disks)
    for (const id of nodeIds) shops.addNode(id)
    await shops.swarm.start(1)
    return shops
  }

  addNode(id: string): void {
    this.swarm.addNode(id)
    this.label(id, id.charAt(0))
  }

  label(nodeId: string, site: string): void {
    const Labels = site === '' ? {} : { [SITE_LABEL]: site }
    this.swarm.updateNode(nodeId, ({ spec }) => ({ spec: { ...spec, Labels } }))
  }

  async create(spec: ServiceSpec): Promise<string> {
    const id = this.swarm.createService(spec)
    await this.wait()
    return id
  }

  async update(id: string, change: (spec: ServiceSpec) => ServiceSpec): Promise<void> {
    this.swarm.updateService(id, change)
    await this.wait()
  }

  /** Lets time pass in which no task changes its state, and then lets the tasks catch up. */
  async wait(durationMs = 0): Promise<void> {
    await this.swarm.settle(10)
    await this.swarm.clock.advance(durationMs)
    await this.swarm.settle(300)
  }

  async lose(...nodeIds: string[]): Promise<void> {
    for (const id of nodeIds) this.swarm.unreachable.add(id)
    await this.wait(11_000)
  }

  async reconnect(): Promise<void> {
    this.swarm.unreachable.clear()
    await this.wait(1_000)
  }

  running(id: string): Task[] {
    return this.swarm
      .running(id)
      .filter((task) => !isStandby(task))
      .toSorted((a, b) => a.slot - b.slot)
  }

  /** Lists the running tasks as `SLOT@NODE`. */
  layout(id: string): string {
    return this.running(id)
      .map(({ slot, nodeId }) => `${slot}@${nodeId}`)
      .join(' ')
  }
}
