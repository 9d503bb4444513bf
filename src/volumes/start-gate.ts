/**
 * Prepares the volumes of a swarm task, once this node has the data that the swarm expects. The
 * volumes are held exclusively from the check until the task has opened them. A task that waits
 * creates nothing and is not a user, so an operator can restore, copy or remove its volumes.
 */
import { delay, type Clock } from '../base/clock.ts'
import { isSwarmError } from '../base/errors.ts'
import { nextChange } from '../base/wait-until.ts'
import type { TaskPlan } from '../runtime/executor.ts'
import { features } from '../store/features.ts'
import type { MountSpec } from '../store/specs/spec.ts'
import type { Task, TaskStatus } from '../store/tables/tasks.ts'
import { isUnchangedCopy, reportFields, type VolumeReport } from '../store/tables/volumes.ts'
import { commitsOf } from '../store/until-store.ts'
import type { StoreView } from '../store/view.ts'
import type { VolumeStore } from './volume-store.ts'
import { UPLOAD, anchoredPathOf, archiveOf, uploadRequest } from '../store/specs/compose-mounts.ts'
import { VOLUME_NAME } from '../store/specs/local-volume.ts'

/** A waiting task checks this often without a cause, because a disk may have been mounted. */
const RECHECK_MS = 3_000
/** The minimum time between two checks, however busy the store is. */
const RECHECK_MIN_MS = 100

type Step =
  | { readonly type: 'branch' }
  | { readonly type: 'start-empty'; readonly volumeId: string }
type Wait = { readonly type: 'wait'; readonly reason: string; readonly volumes: readonly string[] }
type Verdict = Wait | { readonly type: 'start'; readonly steps: ReadonlyMap<string, Step> }
type Plan = Pick<TaskPlan, 'task' | 'files'>
type Found = ReadonlyMap<string, VolumeReport | undefined>
type Opened = { readonly type: 'opened'; readonly volumes: NonNullable<TaskStatus['volumes']> }

export interface GateComponents {
  readonly clock: Clock
  readonly store: StoreView
  readonly volumes: VolumeStore
  /** Returns the mounts that hold a planned task's node-local data. */
  readonly dataMountsOf: (task: Task) => readonly MountSpec[]
  /** Implemented by `control/volumes/start-check.ts`. */
  readonly checkStart: (
    store: StoreView,
    task: Task,
    found: Found,
    verified?: readonly string[],
  ) => Verdict
  readonly expectsData: (store: StoreView, task: Task, volume: string) => boolean
}

interface GateWait {
  readonly signal: AbortSignal
  readonly onWaiting: (reason: string, missingVolumes: readonly string[]) => Promise<void>
}

export class StartGate {
  readonly #components: GateComponents

  constructor(components: GateComponents) {
    this.#components = components
  }

  /** Returns the versions on which the task starts. @throws INVALID_ARGUMENT, RUNTIME_FAILED */
  async prepare(plan: Plan, wait: GateWait): Promise<TaskStatus['volumes']> {
    const { store, volumes, dataMountsOf } = this.#components
    const mounts = features(store).volumeIdentities ? dataMountsOf(plan.task) : []
    try {
      const opened = mounts.length === 0 ? undefined : await this.#untilOpened(plan, mounts, wait)
      await volumes.prepareFor(plan.task, 'live')
      return opened?.volumes
    } finally {
      // The runner does not wait for a stopped task, and may have released its volumes too early.
      if (wait.signal.aborted) await volumes.release(plan.task.id)
    }
  }

  release(taskId: string): Promise<readonly string[]> {
    return this.#components.volumes.release(taskId)
  }

  async #untilOpened(plan: Plan, mounts: readonly MountSpec[], wait: GateWait): Promise<Opened> {
    const { clock, store, volumes } = this.#components
    const sources = [commitsOf(store), volumes.identities.onChange]
    const timeout = { clock, afterMs: RECHECK_MS }
    const byName = new Map(mounts.map((mount) => [mount.Source ?? '', mount]))
    let reason: string | undefined
    for (;;) {
      using change = nextChange({ sources, timeout, signal: wait.signal })
      const result = await volumes.exclusively([...byName.keys()], () =>
        this.#tryToOpen(plan, byName, wait.signal),
      )
      if (result.type === 'opened') return result
      if (reason === undefined) await volumes.useNone(plan.task.id)
      wait.signal.throwIfAborted()
      if (reason !== result.reason) await wait.onWaiting(result.reason, result.volumes)
      reason = result.reason
      await change.happened
      await delay(clock, RECHECK_MIN_MS, wait.signal)
    }
  }

  async #tryToOpen(
    plan: Plan,
    mounts: ReadonlyMap<string, MountSpec>,
    signal: AbortSignal,
  ): Promise<Opened | Wait> {
    const { volumes } = this.#components
    const { identities } = volumes
    const { task } = plan
    const verdict = await this.#check(task, [...mounts.keys()])
    signal.throwIfAborted()
    if (verdict.type === 'wait') return verdict
    for (const [name, mount] of mounts) {
      const step = verdict.steps.get(name)
      if (step?.type !== 'start-empty') continue
      const reason = await this.#startEmpty(mount, step.volumeId)
      if (reason !== undefined) return { type: 'wait', reason, volumes: [name] }
    }
    const wait = (await this.#checkHostPaths(task)) ?? (await this.#fillNewVolumes(plan, mounts))
    if (wait !== undefined) return wait
    await volumes.use(task)
    const opened = []
    for (const [name, mount] of mounts) {
      await volumes.findOrCreateFor(mount)
      if (verdict.steps.get(name)?.type === 'branch') await identities.branch(name, 'live')
      if (!identities.hasFile(name)) await identities.renew(name, 'live')
      await identities.beforeWrite(name, 'live')
      const version = identities.reports.get(name)?.version
      if (version !== undefined) opened.push({ name, version })
    }
    return { type: 'opened', volumes: opened }
  }

  async #checkHostPaths({ nodeId, spec }: Task): Promise<Wait | undefined> {
    const { store, volumes } = this.#components
    const mounts = spec.ContainerSpec.Mounts ?? []
    if (!mounts.some(anchoredPathOf)) return undefined
    const { findLostDirectories } = await import('../runtime/shared/host-directories.ts')
    const lost = await findLostDirectories(mounts, volumes.copies.root)
    if (lost[0] === undefined) return undefined
    const hostname = store.get('nodes', nodeId)?.description.hostname ?? nodeId
    const reason =
      `waiting for its data: ${lost[0].path} has disappeared from node ${hostname}; ` +
      'mount its disk, or create the directory'
    return { type: 'wait', reason, volumes: [...new Set(lost.map(({ anchor }) => anchor))] }
  }

  /** A volume appears with all of its first files or not at all. They never replace lost data. */
  async #fillNewVolumes(
    { task, files }: Plan,
    mounts: ReadonlyMap<string, MountSpec>,
  ): Promise<Wait | undefined> {
    const { store, volumes, expectsData } = this.#components
    for (const [name, mount] of mounts) {
      const archive = archiveOf(mount)
      if (archive === undefined || !VOLUME_NAME.test(name)) continue
      if ((await volumes.find(name)) !== undefined || expectsData(store, task, name)) continue
      if (archive === UPLOAD) return { type: 'wait', reason: uploadRequest(name), volumes: [] }
      const { partsOf, unpackArchive } = await import('../runtime/shared/deployed-files.ts')
      const fill = (directory: string) => unpackArchive(directory, partsOf(mount, files))
      await volumes.replacements.replace(name, fill, { labels: mount.VolumeOptions?.Labels })
    }
    return undefined
  }

  /** Listing the files of a copy is slow, so it is done only if the task could start. */
  async #check(task: Task, names: readonly string[]): Promise<Verdict> {
    const { store, volumes, checkStart } = this.#components
    const { identities } = volumes
    const paired = await volumes.pairs?.beforeStart(task, names)
    if (paired?.type === 'wait') return paired
    const verified = paired?.verified
    const found = new Map<string, VolumeReport | undefined>()
    for (const name of names) {
      const identity = await identities.ensure(name)
      found.set(name, identity && reportFields(identity))
    }
    const verdict = checkStart(store, task, found, verified)
    const copies = [...found].filter(([name, report]) => {
      return report && isUnchangedCopy(report) && verified?.includes(name) !== true
    })
    if (verdict.type === 'wait' || copies.length === 0) return verdict
    for (const [name] of copies) {
      const identity = await identities.verify(name)
      found.set(name, identity && reportFields(identity))
    }
    return checkStart(store, task, found, verified)
  }

  /** Returns the reason if the existing volume cannot be set aside now. */
  async #startEmpty(mount: MountSpec, volumeId: string): Promise<string | undefined> {
    const { volumes } = this.#components
    const { Source: name = '' } = mount
    if (volumes.identities.reports.get(name)?.version.volumeId === volumeId) return undefined
    try {
      await volumes.replacements.setAside(name)
    } catch (error) {
      if (isSwarmError(error, 'FAILED_PRECONDITION')) return `cannot start empty: ${error.message}`
      throw error
    }
    await volumes.findOrCreateFor(mount)
    await volumes.identities.renew(name, 'live', volumeId)
    return undefined
  }
}
