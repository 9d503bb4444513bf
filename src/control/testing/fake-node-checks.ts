/** The answers of a fake swarm's nodes to the leader's checks. By default, every check passes. */
import type { NodeChecks, TaskQuery, VolumeUse } from '../transfers/interfaces.ts'

export class FakeNodeChecks implements NodeChecks {
  /** Node ID → why the node would reject any task. */
  readonly rejections = new Map<string, string>()
  /** By node ID. */
  readonly uses = new Map<string, Partial<VolumeUse>>()

  rejection({ nodeId }: TaskQuery): Promise<string | undefined> {
    return Promise.resolve(this.rejections.get(nodeId))
  }

  volumeUse(nodeId: string): Promise<VolumeUse> {
    return Promise.resolve({ containers: [], freeBytes: Infinity, ...this.uses.get(nodeId) })
  }
}
