/** Upgrades of this node over the mesh. Nothing is loaded before a manager asks or a trial runs. */
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isSea } from 'node:sea'
import { hasErrno } from '../../base/errors.ts'
import { Lazy } from '../../base/lazy.ts'
import type { FormatLimit } from '../../cluster/upgrade/format-limit.ts'
import { wasStartedOnTrial } from '../../host/launch-variables.ts'
import { lazyChannel } from '../../image/peers/channel.ts'
import type { Installation } from '../../setup/trials/installation.ts'
import { RELEASE_METHODS } from './methods.ts'
import type { NodeReleases } from './node-releases.ts'
import type { ReleaseStore } from './release-store.ts'
import type { TrialPlan } from './trial-plan.ts'
import type { RunningNode } from '../../daemon/wiring/swarm.ts'
import type { FeatureNode } from '../../daemon/feature.ts'

interface RunningTrial {
  readonly plan: TrialPlan | undefined
  readonly limit: FormatLimit | undefined
}

/** Has three steps: before the swarm is opened, after that, and once the API is listening. */
export class ReleaseWiring {
  readonly #startup: FeatureNode
  readonly #directory: string
  readonly #stop = new AbortController()
  readonly #installation = new Lazy<Installation>(async () => {
    const { openInstallation } = await import('../../setup/trials/local-installation.ts')
    return await openInstallation()
  })
  #trial: RunningTrial | undefined
  #store: Lazy<ReleaseStore> | undefined

  constructor(startup: FeatureNode) {
    this.#startup = startup
    this.#directory = join(startup.options.dataDirectory, 'executables')
  }

  /** Returns the limit on the log's format, if this release is on trial. */
  async readTrial(): Promise<FormatLimit | undefined> {
    if (!wasStartedOnTrial()) return undefined
    const installation = await this.#installation.get()
    const trial = await installation.trial()
    if (trial?.state !== 'running') return undefined
    await installation.noteProblem('it did not finish starting')
    const { readTrialPlan } = await import('./trial-plan.ts')
    const { FormatLimit } = await import('../../cluster/upgrade/format-limit.ts')
    const plan = await readTrialPlan(this.#directory, trial.attemptId)
    this.#trial = { plan, limit: plan && new FormatLimit(plan.format) }
    return this.#trial.limit
  }

  /** Registers the mesh handlers. */
  serve(node: RunningNode): Lazy<NodeReleases> {
    const { base, started } = this.#startup
    const directory = this.#directory
    const store = lazyChannel(node.engine.imagePeers, 'release', async (peers) => {
      const { ReleaseStore } = await import('./release-store.ts')
      // Unlike its path, this is still the running file after the executable has been replaced.
      const runningPath = isSea() ? '/proc/self/exe' : undefined
      return await ReleaseStore.open({ ...base, peers }, { directory, runningPath })
    })
    const { signal } = this.#stop
    const openStore = async (): Promise<ReleaseStore> => {
      signal.throwIfAborted()
      return await store.get()
    }
    const releases = new Lazy(async () => {
      const { openNodeReleases } = await import('./open-releases.ts')
      const installation = await this.#installation.get()
      return openNodeReleases(this.#startup, node, { directory, installation, openStore, signal })
    })
    node.hooks.whileMember(({ mesh }) => {
      for (const method of RELEASE_METHODS) {
        mesh.handle(method, async (body, from) => (await releases.get()).handle(method, body, from))
      }
    })
    this.#store = store
    started.defer(async () => await (await store.peek())?.[Symbol.asyncDispose]())
    return releases
  }

  /** Judges the release on trial, and then deletes what earlier upgrades have left behind. */
  finish(node: RunningNode): void {
    const { base, started } = this.#startup
    const done = this.#finish(node).catch((error: unknown) =>
      base.log.error({ err: error }, 'could not finish an upgrade'),
    )
    started.defer(async () => {
      this.#stop.abort()
      await done
    })
  }

  async #finish(node: RunningNode): Promise<void> {
    if (this.#trial !== undefined && !(await this.#runTrial(node, this.#trial))) return
    if (await hasLeftovers(this.#directory)) await (await this.#store?.get())?.collect()
  }

  /** Returns whether the release was confirmed. */
  async #runTrial(node: RunningNode, trial: RunningTrial): Promise<boolean> {
    const { base, options } = this.#startup
    const { findTrialProblem } = await import('./daemon-health.ts')
    const { confirmWhenHealthy } = await import('./trial-monitor.ts')
    const context = { ...trial, socketPath: options.socketPath }
    const findProblem = (signal: AbortSignal) => findTrialProblem(node, context, signal)
    const components = { ...base, installation: await this.#installation.get(), findProblem }
    if (!(await confirmWhenHealthy(components, this.#stop.signal, trial.plan?.stableMs)))
      return false
    trial.limit?.lift()
    if (trial.plan) await rm(join(this.#directory, trial.plan.staged), { force: true })
    return true
  }
}

/** Whether any of the store's subdirectories has an entry. */
async function hasLeftovers(directory: string): Promise<boolean> {
  try {
    return (await readdir(directory, { recursive: true })).some((path) => path.includes('/'))
  } catch (error) {
    if (hasErrno(error, 'ENOENT')) return false
    throw error
  }
}
