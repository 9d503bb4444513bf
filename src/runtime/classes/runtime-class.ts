/** What the implementation of an added runtime is given, and what it returns. */
import type { Executor } from '../executor.ts'
import type { ContainerBundles } from '../oci/container-bundles.ts'
import type { BaseComponents } from '../../base/components.ts'

export interface RuntimeContext extends BaseComponents {
  readonly dataDirectory: string
  /** The executor that the node chose for itself. All executors share its `logs`. */
  readonly builtin: Executor
  readonly bundles: ContainerBundles
  /** Whether each task can run in its own systemd scope. */
  readonly hasScopes: boolean
}

/**
 * Opening a runtime must succeed even if its program is missing or its daemon is down, because its
 * tasks still have to be adopted and removed. The test task shows whether it works.
 */
export interface RuntimeClass {
  readonly executor: Executor
  /** The program of the test task, if it is not a native one. It must exit with 7. */
  readonly probeProgram?: Uint8Array
  /** Why the executor only serves existing tasks. The runtime is opened again for the next test. */
  readonly problem?: Error
  /** Closes connections and stops timers when the daemon stops. Tasks keep running. */
  close?(): void
}
