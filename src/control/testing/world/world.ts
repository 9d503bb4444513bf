/** A fleet of fake nodes on which the events of a random world happen. */
import { SITE_LABEL } from '../../../store/specs/node-labels.ts'
import type { Labels } from '../../../store/specs/spec.ts'
import { FakeFleet } from '../fake-fleet.ts'

/** The leader's node. It has no site at first, and never loses its link, power or disk. */
export const LEADER = 'n0'

export class World extends FakeFleet {
  /**
   * Called after each event other than a wait. `subject` is the name of the service or the ID of
   * the node that it has hit, and is undefined if it has hit a whole site or the swarm.
   */
  readonly afterEachEvent: ((type: string, subject: string | undefined) => void)[] = []
  /** Called when an operator is about to dismiss notices, or has chosen a slot's data. */
  onOperator: ((action: 'dismiss' | 'choose') => void) | undefined

  /** Starts the leader, and the nodes `n1`, `n2` … with one letter each as their site, or `-`. */
  async start(sites: string): Promise<void> {
    this.addNode(LEADER)
    for (const site of sites) this.join(site)
    await this.swarm.start(0)
  }

  join(site: string): string {
    const id = `n${this.nodes.size}`
    this.addNode(id)
    this.setSite(id, site)
    return id
  }

  setSite(nodeId: string, site: string): void {
    this.swarm.updateNode(nodeId, ({ spec }) => {
      const { [SITE_LABEL]: _site, ...others }: Labels = spec.Labels ?? {}
      return {
        spec: { ...spec, Labels: site === '-' ? others : { ...others, [SITE_LABEL]: site } },
      }
    })
  }

  setDisk(nodeId: string, disk: 'ssd' | 'hdd'): void {
    this.swarm.updateNode(nodeId, ({ spec }) => {
      return { spec: { ...spec, Labels: { ...spec.Labels, disk } } }
    })
  }

  /** Reports a violation from inside a listener of the store, where nothing may throw. */
  fail(message: string): void {
    this.swarm.afterEachStep.unshift(() => {
      throw new Error(message)
    })
  }
}
