/**
 * The volumes on a fake swarm's nodes, each with its identity and the writes that it holds. They
 * follow the rules in docs/internals/volumes.md, and the real check guards each start.
 */
import { newIdentifier } from '../../base/identifiers.ts'
import { features } from '../../store/features.ts'
import { firstVersion, newBranch, nextGeneration } from '../../store/specs/volume-version.ts'
import type { VolumeVersion } from '../../store/specs/volume-version.ts'
import type { Task, TaskStatus } from '../../store/tables/tasks.ts'
import {
  isUnchangedCopy,
  nextReport,
  storedVolumeId,
  type VolumeReport,
} from '../../store/tables/volumes.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { checkStart, type VolumeStep } from '../volumes/start-check.ts'
import { persistentMounts, volumeNames } from '../model/task-volumes.ts'
import type { FakeSwarm } from './fake-swarm.ts'

export interface FakeVolume {
  /** Task ID → the number of its writes that the volume holds. */
  readonly writes: Map<string, number>
  /** Set for an unchanged copy: the node that it came from, or that its data was moved to. */
  copyOf?: string | undefined
  /** Undefined in a swarm without identities, and for a volume that no task has used. */
  report?: VolumeReport | undefined
  /** Whether a snapshot has the current generation, so that the next write must start another. */
  isSealed?: boolean
}

export class FakeVolumes {
  /** By `node/name`. */
  readonly all = new Map<string, FakeVolume>()
  /** Task ID → the number of writes that it has made. */
  readonly writes = new Map<string, number>()
  /** The paths of the volumes that their pairs are copying routinely. */
  readonly routine = new Set<string>()
  /** The number of volumes that have been renamed. */
  keptCount = 0
  readonly #swarm: FakeSwarm
  /** Expanding the templates at every step would take much of a test's time. */
  readonly #names = new WeakMap<Task, readonly string[]>()
  /** The paths of the volumes that users have removed since the last report. */
  readonly #removed = new Set<string>()
  /** Path → the report that the store has. */
  readonly #reported = new Map<string, VolumeReport>()

  constructor(swarm: FakeSwarm) {
    this.#swarm = swarm
  }

  namesOf(task: Task): readonly string[] {
    if (task.spec.ContainerSpec.Mounts === undefined) return []
    const names =
      this.#names.get(task) ?? volumeNames(this.#swarm.store, task, persistentMounts(task.spec))
    this.#names.set(task, names)
    return names
  }

  /** Whether the task's node has a volume under each of its names. */
  existFor(task: Task): boolean {
    return this.namesOf(task).every((name) => this.all.has(`${task.nodeId}/${name}`))
  }

  /** Opens the task's volumes if it may start. Returns what its status has to say about them. */
  admit(task: Task): Pick<TaskStatus, 'volumes' | 'missingVolumes' | 'err'> {
    const { store } = this.#swarm
    const names = this.namesOf(task)
    if (names.length === 0 || !features(store).volumeIdentities) return {}
    const found = new Map(names.map((name) => [name, this.identify(`${task.nodeId}/${name}`)]))
    const verdict = checkStart(store, task, found)
    if (verdict.type === 'wait') return { missingVolumes: verdict.volumes, err: verdict.reason }
    return this.mount(task, verdict.steps)
  }

  /** Opens the task's volumes without any check. */
  mount(task: Task, steps?: ReadonlyMap<string, VolumeStep>): ReturnType<FakeVolumes['admit']> {
    const volumes = this.namesOf(task).map((name) => {
      return {
        name,
        version: this.#open(`${task.nodeId}/${name}`, steps?.get(name)).version,
      }
    })
    return { volumes }
  }

  /** Returns the identity of an existing volume, which gets one if the swarm has identities. */
  identify(path: string): VolumeReport | undefined {
    const volume = this.all.get(path)
    if (volume === undefined || !features(this.#swarm.store).volumeIdentities) return undefined
    volume.report ??= { version: firstVersion(newIdentifier(this.#swarm.random)), state: 'changed' }
    return volume.report
  }

  write(task: Task): void {
    const count = (this.writes.get(task.id) ?? 0) + 1
    for (const name of this.namesOf(task)) {
      const path = `${task.nodeId}/${name}`
      const volume = this.all.get(path) ?? { writes: new Map<string, number>() }
      volume.writes.set(task.id, count)
      volume.copyOf = undefined
      this.all.set(path, volume)
      this.writes.set(task.id, count)
      if (volume.isSealed === true) this.#open(path, undefined)
    }
  }

  /** Renames a volume, and returns its new name. */
  setAside(path: string, date = ''): string[] {
    const volume = this.all.get(path)
    if (volume === undefined) return []
    this.keptCount += 1
    const kept = `${path}-kept-${date}${this.keptCount}`
    this.all.set(kept, volume)
    this.all.delete(path)
    return kept.split('/').slice(1)
  }

  /** Removes a volume as `volume rm` does. */
  remove(path: string): void {
    if (this.all.delete(path)) this.#removed.add(path)
  }

  /** Moves all volumes of a node to another one, or destroys them. */
  swapDisk(fromNodeId: string, toNodeId?: string): void {
    for (const [path, volume] of [...this.all].filter(([key]) =>
      key.startsWith(`${fromNodeId}/`),
    )) {
      this.all.delete(path)
      if (toNodeId !== undefined) this.all.set(path.replace(fromNodeId, toNodeId), volume)
    }
  }

  /** Lets each reachable node report the changes to its volumes. */
  report(): void {
    const { store, unreachable } = this.#swarm
    for (const path of new Set([...this.all.keys(), ...this.#reported.keys()])) {
      const [nodeId = '', name = ''] = path.split('/')
      const report = this.all.get(path)?.report
      const before = this.#reported.get(path)
      if (report === before) continue
      if (unreachable.has(nodeId) || store.get('nodes', nodeId) === undefined) continue
      const isRoutine = features(store).laggingReports && this.routine.has(path)
      const next = before && report ? nextReport(before, report, isRoutine) : report
      if (report !== undefined && next === undefined) continue
      this.#swarm.write(this.#actions(nodeId, name, next ?? this.#removal(path)))
      if (next === undefined) this.#reported.delete(path)
      else this.#reported.set(path, next)
    }
  }

  #removal(path: string): VolumeReport | undefined {
    const version = this.#reported.get(path)?.version
    return this.#removed.delete(path) && version ? { version, state: 'removed' } : undefined
  }

  #actions(nodeId: string, name: string, report: VolumeReport | undefined): Action[] {
    const id = storedVolumeId(nodeId, name)
    const stored = this.#swarm.store.get('volumes', id)
    if (report === undefined) return stored ? [{ type: 'remove', table: 'volumes', id }] : []
    const object = { id, nodeId, name, ...report }
    if (stored === undefined) return [{ type: 'create', table: 'volumes', object }]
    return [{ type: 'update', table: 'volumes', object, version: stored.meta.version }]
  }

  #open(path: string, step: VolumeStep | undefined): VolumeReport {
    const { random } = this.#swarm
    const emptyId = step?.type === 'start-empty' ? step.volumeId : undefined
    if (emptyId !== undefined) this.setAside(path)
    const volume = this.all.get(path) ?? { writes: new Map<string, number>() }
    const { report: old } = volume
    const version = old
      ? this.#written(old, volume, step)
      : firstVersion(emptyId ?? newIdentifier(random))
    const isSame = version === old?.version && old.state === 'live'
    const report = isSame ? old : ({ version, state: 'live' } as const)
    this.all.set(path, Object.assign(volume, { report, copyOf: undefined, isSealed: false }))
    return report
  }

  #written(
    report: VolumeReport,
    { isSealed }: FakeVolume,
    step: VolumeStep | undefined,
  ): VolumeVersion {
    const { version } = report
    if (isUnchangedCopy(report) || step?.type === 'branch')
      return newBranch(version, this.#swarm.random)
    return isSealed === true ? nextGeneration(version) : version
  }
}
