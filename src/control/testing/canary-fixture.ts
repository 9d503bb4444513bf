/** A fake swarm with three sites of two nodes, and a service whose canaries are in the north. */
import { ok } from 'node:assert'
import { CANARY_LABEL } from '../../store/specs/canary-labels.ts'
import { SITE_LABEL } from '../../store/specs/node-labels.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { serviceSpec } from '../../store/testing/fixtures.ts'
import { promoteService } from '../commands/canary-commands.ts'
import { isUnassigned } from '../model/task-state.ts'
import { FakeSwarm } from './fake-swarm.ts'
import { watchPlanner } from './planner-oracle.ts'
import { withImage } from './specs.ts'

export const NORTH_FIRST = { [CANARY_LABEL]: `node.labels.${SITE_LABEL}==north` }

/** The site of each node, from `n0`, which leads. */
const SITES = ['south', 'south', 'north', 'north', 'west', 'west']

export class CanaryFixture {
  readonly swarm: FakeSwarm
  /** The images that may be assigned outside the north. Any other one fails the next step. */
  readonly promoted = new Set(['web:1'])
  /** The nodes that have changed their site. They may restart a canary after leaving the north. */
  readonly formerCanaries = new Set<string>()
  id = ''

  constructor(seed = 1) {
    this.swarm = new FakeSwarm(seed)
    watchPlanner(this.swarm)
    this.swarm.store.onCommit((commit) => {
      for (const { table, before, after } of commit.type === 'changes' ? commit.changes : []) {
        if (table === 'tasks' && after && (!before || isUnassigned(before))) this.#check(after)
      }
    })
  }

  /** Runs six replicas of `web:1`, unless `fields` say otherwise. */
  async start(labels: Labels = {}, fields: Partial<ServiceSpec> = {}): Promise<this> {
    await this.swarm.start(SITES.length)
    for (const [number, site] of SITES.entries()) this.setSite(`n${number}`, site)
    const spec = serviceSpec('web', 6, { Labels: { ...NORTH_FIRST, ...labels }, ...fields })
    this.id = this.swarm.createService(withImage(spec, 'web:1'))
    await this.run(2)
    return this
  }

  /** The state of the canary phase, or else that of the update. */
  get state(): string | undefined {
    const { canary, updateStatus } = this.swarm.service(this.id)
    return canary === undefined ? updateStatus?.state : `canary ${canary.state}`
  }

  setSite(nodeId: string, site: string): void {
    this.swarm.updateNode(nodeId, ({ spec }) => ({
      spec: { ...spec, Labels: { [SITE_LABEL]: site } },
    }))
  }

  /** Returns the running tasks in the north, or everywhere else. */
  running(where: 'north' | 'elsewhere'): Task[] {
    return this.swarm.running(this.id).filter((task) => this.#isNorth(task) === (where === 'north'))
  }

  images(where: 'north' | 'elsewhere'): string[] {
    return [...new Set(this.running(where).map(({ spec }) => spec.ContainerSpec.Image))].toSorted()
  }

  async run(seconds: number): Promise<void> {
    await this.swarm.settle(seconds * 1000, 100)
  }

  async change(change: (spec: ServiceSpec) => ServiceSpec, seconds = 3): Promise<void> {
    this.swarm.updateService(this.id, change)
    await this.run(seconds)
  }

  async deploy(image: string, seconds = 3): Promise<void> {
    await this.change((spec) => withImage(spec, image), seconds)
  }

  promote(force = false): void {
    const { swarm } = this
    const service = swarm.service(this.id)
    const isReachable = (nodeId: string): boolean => !swarm.unreachable.has(nodeId)
    swarm.write(promoteService(swarm.store, service, { force, isReachable, at: '' }))
    this.promoted.add(service.spec.TaskTemplate.ContainerSpec.Image)
  }

  mayRunCanaries(nodeId: string): boolean {
    return this.formerCanaries.has(nodeId) || this.#isNorth({ nodeId })
  }

  #isNorth({ nodeId }: Pick<Task, 'nodeId'>): boolean {
    return this.swarm.store.get('nodes', nodeId)?.spec.Labels?.[SITE_LABEL] === 'north'
  }

  #check(task: Task): void {
    const { Image: image } = task.spec.ContainerSpec
    if (isUnassigned(task) || this.promoted.has(image) || this.mayRunCanaries(task.nodeId)) return
    this.swarm.afterEachStep.push(() => ok(false, `${image} was assigned to ${task.nodeId}`))
  }
}
