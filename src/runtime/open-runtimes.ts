/**
 * Opens a node's runtimes. If the node finds no built-in executor that works, it keeps probing, so
 * that it recovers without a daemon restart: the machine may have been busy booting, or a runtime
 * may have been installed since. Until then, it still manages the tasks of an earlier daemon.
 */
import { Lazy } from '../base/lazy.ts'
import { RetryLoop, type BackoffOptions } from '../base/retry-loop.ts'
import { BridgeTaskNetworks } from './bridge-task-networks.ts'
import { chooseExecutor, type ChooseOptions, type ExecutorComponents } from './choose-executor.ts'
import { openRuntime } from './classes/open-runtime.ts'
import type { RuntimeContext } from './classes/runtime-class.ts'
import type { RuntimeOptions } from './classes/runtime-definition.ts'
import { Runtimes } from './classes/runtimes.ts'
import type { Executor } from './executor.ts'
import { OciExecutor } from './oci/oci-executor.ts'
import { openBundles } from './oci/probe.ts'
import { probeScopes } from './shared/task-scope.ts'
import { newIdentifier } from '../base/identifiers.ts'

/** Backoff between probes. A probe takes about a second on a slow CPU. */
const PROBE_BACKOFF: BackoffOptions = { backoffMinMs: 60_000, backoffMaxMs: 600_000 }

export interface OpenOptions extends ChooseOptions {
  readonly runtimes?: RuntimeOptions | undefined
}

/** The added runtimes are tried in the background. `resources` stops all probes when disposed. */
export async function openRuntimes(
  components: ExecutorComponents,
  options: OpenOptions,
  resources: AsyncDisposableStack,
): Promise<Runtimes> {
  const choose = (): Promise<Executor> => chooseExecutor(components, options)
  const builtin = resources.use(await retryUntilUsable(components, choose))
  const runtimes = resources.use(withBuiltin(components, options, builtin.current))
  void runtimes.probe()
  return runtimes
}

/** Returns the runtimes of a node whose built-in executor has already been chosen. */
export function withBuiltin(
  components: ExecutorComponents,
  options: OpenOptions,
  builtin: () => Executor,
): Runtimes {
  const { dataDirectory, runtimes = { added: [] } } = options
  const context = new Lazy(() => buildContext(components, options, builtin()))
  return new Runtimes(
    {
      ...components,
      dataDirectory,
      builtin,
      async open(definition) {
        return openRuntime(definition, { ...(await context.get()), builtin: builtin() })
      },
    },
    runtimes,
  )
}

async function buildContext(
  components: ExecutorComponents,
  options: OpenOptions,
  builtin: Executor,
): Promise<RuntimeContext> {
  const { clock, log, random } = components
  const network = components.networks ?? new BridgeTaskNetworks(components, options.swarm)
  const bundles =
    builtin instanceof OciExecutor
      ? builtin.bundles
      : await openBundles({ ...components, network }, options)
  const hasScopes = (await probeScopes(newIdentifier(random))) === true
  return { clock, random, log, dataDirectory: options.dataDirectory, builtin, bundles, hasScopes }
}

/** Calls `choose` again in the background until its result can run tasks. */
export async function retryUntilUsable(
  components: Pick<ExecutorComponents, 'clock' | 'random' | 'log'>,
  choose: () => Promise<Executor>,
  backoff: BackoffOptions = PROBE_BACKOFF,
): Promise<AsyncDisposable & { readonly current: () => Executor }> {
  const { log } = components
  let executor = await choose()
  const loop = new RetryLoop(components, backoff, {
    isNeeded: () => executor.name === 'none',
    async attempt() {
      try {
        executor = await choose()
      } catch (error) {
        log.error({ err: error }, 'could not probe for an executor')
      }
      const { name, reason } = executor
      if (name !== 'none') log.info({ executor: name, reason }, 'executor is available')
    },
  })
  loop.schedule(backoff.backoffMinMs)
  return {
    current: () => executor,
    async [Symbol.asyncDispose]() {
      loop.stop()
      await loop.settled()
    },
  }
}
