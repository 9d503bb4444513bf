/** Loads and runs the autoscaler (`autoscaling/`) on the leader while any service has its label. */
import { LatestTask } from '../base/latest-task.ts'
import { AUTOSCALE_LABEL } from '../store/specs/autoscale-policy.ts'
import type { Service } from '../store/tables/services.ts'
import type { Change } from '../store/view.ts'
import type { AutoscaleComponents, AutoscaleLoop } from '../features/autoscaling/autoscale-loop.ts'
import type { AutoscalingStatus } from '../features/autoscaling/interfaces.ts'

export class LazyAutoscaler {
  readonly #components: AutoscaleComponents
  readonly #nodeId: string
  readonly #updates: LatestTask<'run' | 'stop'>
  #loop: AutoscaleLoop | undefined
  #unsubscribe: (() => void) | undefined

  constructor(components: AutoscaleComponents, nodeId: string) {
    this.#components = components
    this.#nodeId = nodeId
    this.#updates = new LatestTask(
      (desired) => this.#update(desired),
      (error) => components.log.error({ err: error }, 'could not update the autoscaler'),
    )
  }

  start(): void {
    this.#unsubscribe = this.#components.store.onCommit((commit) => {
      if (commit.type === 'restored' || commit.changes.some(isRelevant))
        this.#updates.request('run')
    })
    this.#updates.request('run')
  }

  status(serviceId: string): AutoscalingStatus | undefined {
    return this.#loop?.status(serviceId)
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    this.#updates.request('stop')
    await this.#updates.settled()
  }

  async #update(desired: 'run' | 'stop'): Promise<void> {
    const services = desired === 'run' ? this.#components.store.list('services') : []
    const ids = new Set(services.filter(hasLabel).map(({ id }) => id))
    if (ids.size === 0) {
      await this.#loop?.stop()
      this.#loop = undefined
      return
    }
    const { AutoscaleLoop } = await import('../features/autoscaling/autoscale-loop.ts')
    this.#loop ??= new AutoscaleLoop(this.#components, this.#nodeId)
    this.#loop.watch(ids)
  }
}

/** A stored label becomes usable when the swarm's format is raised or this node receives a key. */
function isRelevant(change: Change): boolean {
  if (change.table === 'services') return hasLabel(change.before) || hasLabel(change.after)
  return change.table === 'cluster' || change.table === 'managerKeys'
}

function hasLabel(service: Service | undefined): boolean {
  return service?.spec.Labels?.[AUTOSCALE_LABEL] !== undefined
}
