/** Lets a volume outgrow the free space of the disks that Skein has to copy it to. */
import { renameSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import type { Problem } from '../../../src/api/problems/problem.ts'
import { defined } from '../../../src/base/assert.ts'
import type { Machine } from '../../harness/machine.ts'
import { ignoreMissing } from '../../harness/processes.ts'
import { untilWritten } from '../clients.ts'
import { drain } from '../commands.ts'
import type { Transfer } from '../plan.ts'
import { eventually, requireNone } from '../violations.ts'
import { BACKED_UP, PAIRED } from '../workloads.ts'
import type { World } from '../world.ts'
import type { Feature } from './feature.ts'

const FILE = 'large'
const FILE_BYTES = 64 * 2 ** 20
/** Too little for the file, and enough for everything else that a node writes in that time. */
const FREE_BYTES = 56 * 2 ** 20

const TRANSFERS: Readonly<Record<Transfer, { service: string; problem: string }>> = {
  move: { service: 'moving', problem: 'volume-move-stuck' },
  copy: { service: 'copied', problem: 'volume-copy-failing' },
  standby: { service: PAIRED, problem: 'standby-copy-failing' },
  backup: { service: BACKED_UP, problem: 'backup-failing' },
}

interface Growth {
  readonly service: string
  readonly content: Buffer
  /** A row that was written after the file. Any data that has this row must have the file too. */
  readonly laterRow: number
}

export class LargeVolumes implements Feature {
  readonly #world: World
  #growth: Growth | undefined

  constructor(world: World) {
    this.#world = world
  }

  /** Frees the space again once the failure is reported, so that faults hit the next attempt. */
  async outgrow(transfer: Transfer): Promise<void> {
    const world = this.#world
    const { service, problem } = TRANSFERS[transfer]
    const [manager, source] = [world.machine(0), defined(world.machineOf(service), 'a task')]
    world.note(`FAULT no space for a ${transfer} of ${service} on ${source.name}`)
    for (const machine of world.machines) if (machine !== source) machine.disk.leave(FREE_BYTES)
    await this.#grow(service)
    // A backup begins with a copy on the same disk.
    if (transfer === 'backup') source.disk.leave(FREE_BYTES)
    if (transfer === 'move') await drain(world, manager, source)
    await eventually(world, 'a copy that does not fit is reported', async () => {
      const problems = (await manager.status()).Problems.filter(({ Kind }) => Kind === problem)
      const report = problems.find((found) => found.Subject === service && lacksSpace(found))
      if (report === undefined) return [`no ${problem}`, ...problems.map(({ Reason }) => Reason)]
      world.note(`  ${problem}: ${report.Reason}`)
      return []
    })
    await untilWritten(world, world.database(service), source)
    requireNone('a copy that does not fit loses nothing', this.#damage(source))
    world.tally.add('large volumes', transfer)
    for (const { disk } of world.machines) disk.free()
  }

  /** Adds a file that can be neither compressed nor deduplicated. */
  async #grow(service: string): Promise<void> {
    const world = this.#world
    const source = defined(world.machineOf(service), 'a task')
    const [content, staged] = [randomBytes(FILE_BYTES), join(source.disk.path, FILE)]
    writeFileSync(staged, content, { flush: true })
    renameSync(staged, source.path('volumes', service, FILE))
    source.disk.sync()
    const laterRow = await untilWritten(world, world.database(service), source)
    this.#growth = { service, content, laterRow }
  }

  /** Checks the file wherever the service runs by now, and deletes it. */
  settle(_: Machine, problems: readonly Problem[]): Promise<string[]> {
    const world = this.#world
    if (this.#growth === undefined || problems.length > 0) return Promise.resolve([])
    const { service, laterRow } = this.#growth
    const [holder, rows] = [world.machineOf(service), world.database(service)]
    if (holder === undefined) return Promise.resolve([`${service} does not run`])
    if (rows.on(holder).has(laterRow)) {
      requireNone('a large volume stays intact', this.#damage(holder))
      world.tally.add('large volumes', 'found intact')
    }
    rmSync(holder.path('volumes', service, FILE), { force: true })
    // The rows in the kept volumes are evidence, so the test cannot remove these volumes.
    for (const machine of world.machines)
      for (const kept of rows.keptVolumes(machine))
        rmSync(machine.path('volumes', kept, FILE), { force: true })
    this.#growth = undefined
    return Promise.resolve([])
  }

  #damage(holder: Machine): string[] {
    const { service, content } = defined(this.#growth, 'a large file')
    const found = ignoreMissing(() => readFileSync(holder.path('volumes', service, FILE)))
    if (found?.equals(content) === true) return []
    return [`the large file of ${service} on ${holder.name} is ${found ? 'damaged' : 'missing'}`]
  }
}

function lacksSpace({ Reason }: Problem): boolean {
  return /\bspace\b|\bfull\b/.test(Reason)
}
