/**
 * Tracks which of the desired packet marks are installed.
 *
 * Invariants: a mark is removed before its service is deleted, and installed after its service
 * exists. The model of the installed marks is trusted until a change fails. Then, as at start-up,
 * all marks are installed again.
 */
import type { PacketMarks } from './packet-marks.ts'
import type { PacketMark } from './placement.ts'
import type { DesiredPlacements } from './desired-placements.ts'

interface AppliedMarksComponents {
  readonly marks: PacketMarks
  readonly desired: DesiredPlacements
  /** Whether the kernel rejected a server's service. */
  readonly isRefused: (id: string) => boolean
}

/** Installs and removes marks. Calls must not overlap. */
export class AppliedMarks {
  readonly #components: AppliedMarksComponents
  /** The installed marks, or undefined if they are unknown. */
  #installed: Map<number, readonly PacketMark[]> | undefined
  /** Marks that need to be reconciled. */
  readonly #due = new Set<number>()

  constructor(components: AppliedMarksComponents) {
    this.#components = components
  }

  /** Number of marks known to be installed. */
  get size(): number {
    return this.#installed?.size ?? 0
  }

  /** Notes marks that were added or removed, or whose service's rejection status changed. */
  note(marks: Iterable<number>): void {
    for (const mark of marks) this.#due.add(mark)
  }

  /** Removes the marks that are no longer desired. Call it before deleting their services. */
  async withdraw(): Promise<void> {
    const given = this.#installed
    if (given === undefined) return
    await this.#change(
      given,
      [...this.#due].filter((mark) => this.#desiredMarks(mark).length === 0),
    )
  }

  /** Installs all desired marks and removes any others. */
  async install(): Promise<void> {
    const given = this.#installed
    if (given === undefined) return this.#installAll()
    await this.#change(given, [...this.#due])
    this.#due.clear()
  }

  async #installAll(): Promise<void> {
    const all = new Map<number, readonly PacketMark[]>()
    for (const mark of this.#components.desired.marks()) {
      const marks = this.#desiredMarks(mark)
      if (marks.length > 0) all.set(mark, marks)
    }
    await this.#components.marks.apply([...all.values()].flat())
    this.#installed = all
    this.#due.clear()
  }

  async #change(
    given: Map<number, readonly PacketMark[]>,
    marks: readonly number[],
  ): Promise<void> {
    const isInstalled = (mark: number): boolean => (given.get(mark) ?? []).length > 0
    const isDesired = (mark: number): boolean => this.#desiredMarks(mark).length > 0
    const taken = marks.filter((mark) => isInstalled(mark) && !isDesired(mark))
    const added = marks.filter((mark) => !isInstalled(mark) && isDesired(mark))
    if (taken.length + added.length === 0) return
    // The model is invalid until the change succeeds.
    this.#installed = undefined
    await this.#components.marks.change({
      given: added.flatMap((mark) => this.#desiredMarks(mark)),
      taken: taken.flatMap((mark) => given.get(mark) ?? []),
    })
    for (const mark of taken) given.delete(mark)
    for (const mark of added) given.set(mark, this.#desiredMarks(mark))
    this.#installed = given
  }

  /** A published port whose service was rejected gets no mark, so userspace balances it. */
  #desiredMarks(mark: number): readonly PacketMark[] {
    const { desired, isRefused } = this.#components
    const placement = desired.owner(mark)
    if (placement === undefined) return []
    const { marks, server } = placement
    return server.protocol !== 'any' && isRefused(server.id) ? [] : marks
  }
}
