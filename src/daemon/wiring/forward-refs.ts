/**
 * Breaks the daemon's dependency cycles. Components are built in dependency order, but a few need
 * to call a component that is built later. They receive the `get` function of a forward reference,
 * and must handle `undefined`, which means that the daemon is still starting.
 */
import type { ContainerServer } from '../../containers/container-relay.ts'
import type { StandaloneContainers } from '../../containers/standalone/standalone-containers.ts'
import type { NodeLocalNetworks } from '../../network/local/local-networks.ts'
import type { ImageSwarm } from '../../node/images/required-images.ts'
import type { Task } from '../../store/tables/tasks.ts'

class ForwardRef<T> {
  #target: T | undefined

  readonly get = (): T | undefined => this.#target

  set(target: T): void {
    this.#target = target
  }
}

/** Each reference is set once, as soon as its target has been built. */
export class ForwardRefs {
  /**
   * Node-local networks depend on `HostKernel`, which repairs them after it restores the host's
   * settings.
   */
  readonly localNetworks = new ForwardRef<NodeLocalNetworks>()
  /** Standalone containers need the image store, which must keep the images that they use. */
  readonly standaloneContainers = new ForwardRef<StandaloneContainers>()
  /** The swarm's tasks need the image store, which asks the swarm which images are required. */
  readonly swarm = new ForwardRef<ImageSwarm>()
  /** The swarm needs the engine, whose standalone containers can join the networks of its tasks. */
  readonly tasks = new ForwardRef<() => readonly Task[]>()
  /** The API needs the swarm, whose mesh delivers container requests from managers to the API. */
  readonly containerServer = new ForwardRef<ContainerServer>()
}
