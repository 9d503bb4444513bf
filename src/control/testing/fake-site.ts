/** A site of fake nodes, with a remote leader `n0` and a service that starts on `n1`. */
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { findPair, pairDefinedBy, type Pair } from '../../store/specs/standby.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { findNotice } from './notices.ts'
import { dataNotice } from '../volumes/volume-notices.ts'
import { FakeFleet } from './fake-fleet.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPairs } from './pair-oracle.ts'
import { watchPlanner } from './planner-oracle.ts'

export const STANDBY = { 'skein.standby': '5s' }

export class FakeSite extends FakeFleet {
  id = ''

  static async start(spec: ServiceSpec, size = 2, format?: number): Promise<FakeSite> {
    const site = new FakeSite(new FakeSwarm(1, 24, format))
    const { swarm } = site
    for (let number = 0; number <= size; number += 1) site.addNode(`n${number}`)
    await swarm.start(0)
    watchPlanner(swarm)
    watchPairs(swarm)
    swarm.setAvailability('n0', 'drain')
    site.id = swarm.createService(spec)
    await site.wait(10_000)
    return site
  }

  /** The service's tasks that have a container, whatever the leader believes. */
  get started(): Task[] {
    return this.containers.filter((task) => task.serviceId === this.id)
  }

  get pair(): Pair | undefined {
    return findPair(this.swarm.store, { serviceId: this.id, slot: 1 })
  }

  get standby(): Task | undefined {
    return this.swarm.tasks(this.id).find((task) => pairDefinedBy(task))
  }

  /** The problems and notices about the data of all services. */
  get notices(): string[] {
    const { store } = this.swarm
    return store.list('slotVolumes').flatMap((record) => {
      const diverged = findNotice(store, record, 'volume-diverged')
      const notice = dataNotice(store, record, record.current.nodeId)
      return [diverged?.reason ?? [], notice?.message ?? []].flat()
    })
  }

  update(change: (spec: ServiceSpec) => ServiceSpec): void {
    this.swarm.updateService(this.id, change)
  }

  label(id: string, Labels: Labels): void {
    this.swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Labels } }))
  }
}
