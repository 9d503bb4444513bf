/** Remembers the snapshots that the scheduled backups report, and restores them. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { BackupJson } from '../../../src/api/services/backup-json.ts'
import { defined } from '../../../src/base/assert.ts'
import type { Random } from '../../../src/base/random.ts'
import { DirectoryRepository } from '../../harness/backups.ts'
import type { Machine } from '../../harness/machine.ts'
import { untilWritten } from '../clients.ts'
import { inject, recover } from '../faults.ts'
import { erasedRows } from '../invariants.ts'
import { pick } from '../plan.ts'
import { describeRows } from '../rows.ts'
import { eventually, requireNone } from '../violations.ts'
import { BACKED_UP, REPOSITORY_SECRET } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'

/** A restore takes a few seconds, so that faults hit it at various stages or just after it. */
const FAULT_DELAY_MS_MAX = 3_000

export class Backups implements Feature {
  readonly #world: World
  /** When each snapshot began, by `performance.now()`. */
  readonly #snapshots = new Map<string, number>()
  /** Earlier snapshots are of data that a restore or a lost disk has since replaced. */
  #sinceMs = 0

  constructor(world: World) {
    this.#world = world
  }

  async setUp(manager: Machine): Promise<void> {
    const repository = new DirectoryRepository(this.#world.path(''))
    await repository.restic('init')
    await this.#world.must(manager, 'secret', 'create', REPOSITORY_SECRET, repository.file)
  }

  async observe(): Promise<void> {
    const request = this.#world
      .machine(0)
      .call<{ SkeinBackups?: BackupJson[] }>('GET', `/services/${BACKED_UP}`)
    const [answer] = await Promise.allSettled([request])
    if (answer.status === 'rejected') return
    for (const { LastSnapshot, LastTime = '' } of answer.value.SkeinBackups ?? []) {
      if (LastSnapshot === undefined || this.#snapshots.has(LastSnapshot)) continue
      this.#snapshots.set(LastSnapshot, Date.parse(LastTime) - performance.timeOrigin)
      this.#world.tally.add('backups', 'snapshots')
    }
  }

  settle(): Promise<string[]> {
    if (this.#world.database(BACKED_UP).hasLostDisk) this.#sinceMs = performance.now()
    return Promise.resolve([])
  }

  /** Restores a random snapshot on a healed swarm. A fault hits the first attempt. */
  async restore(random: Random): Promise<void> {
    const world = this.#world
    const [manager, holder] = [world.machine(0), defined(world.machineOf(BACKED_UP), 'a task')]
    const rows = world.database(BACKED_UP)
    const [snapshot, beganMs] = await this.#pickSnapshot(random)
    await untilWritten(world, rows, holder)
    const [saved, all] = [rows.expectedBefore(beganMs), rows.expected()]
    const checkRestored = (): string[] => {
      const lacking = saved.difference(rows.on(holder))
      if (lacking.size > 0) return [`${holder.name} lacks ${describeRows(lacking)}`]
      return all.isSubsetOf(rows.on(holder)) ? [`${holder.name} still has the newest row`] : []
    }
    await this.#scale(0)
    const command = ['volume', 'restore', '--snapshot', snapshot, '--node', holder.name, BACKED_UP]
    const firstAttempt = world.attempt(manager, ...command)
    await sleep(random.integer(FAULT_DELAY_MS_MAX))
    await inject(world, pick(random, ['cut-power', 'kill-daemon'] as const), holder)
    await recover(holder, world)
    if (!(await firstAttempt)) {
      world.tally.add('backups', 'interrupted restores')
      if (!all.isSubsetOf(rows.on(holder)))
        requireNone('an interrupted restore leaves the old or the restored data', checkRestored())
      await eventually(world, 'a snapshot can be restored', async () =>
        (await world.attempt(manager, ...command)) ? [] : ['the restore fails'],
      )
    }
    requireNone('a restore has every row from before its snapshot began', checkRestored())
    requireNone('a restore keeps the data that it replaces', erasedRows(world))
    rows.acceptLoss(all.difference(rows.on(holder)))
    this.#sinceMs = performance.now()
    world.tally.add('backups', 'restores')
    await this.#scale(1)
  }

  async #pickSnapshot(random: Random): Promise<[id: string, beganMs: number]> {
    const usable = (): [string, number][] =>
      [...this.#snapshots].filter(([, beganMs]) => beganMs > this.#sinceMs)
    await eventually(this.#world, 'backups follow their schedule', () =>
      Promise.resolve(usable().length > 0 ? [] : [`${BACKED_UP} has no new snapshot`]),
    )
    return pick(random, usable())
  }

  #scale(replicas: number): Promise<void> {
    const world = this.#world
    return eventually(world, 'a service can be stopped and started for a restore', async () => {
      const command = ['service', 'scale', '-d', `${BACKED_UP}=${replicas}`]
      if (!(await world.attempt(world.machine(0), ...command))) return ['the command fails']
      return replicas === 0 && world.machineOf(BACKED_UP) !== undefined ? ['it still runs'] : []
    })
  }
}
