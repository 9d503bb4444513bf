/**
 * Tracks which of the desired packet marks are installed.
 *
 * Invariants: a mark is removed before its service is deleted, and installed after its service
 * exists. The in-memory record of the installed marks is trusted until a change fails. Then, as at
 * start-up, all marks are installed again.
 */
import { isDeepStrictEqual } from 'node:util'
import type { PacketMarks } from './packet-marks.ts'
import type { PacketMark } from './placement.ts'
import type { DesiredPlacements } from './desired-placements.ts'

interface AppliedMarksComponents {
  readonly marks: PacketMarks
  readonly desired: DesiredPlacements
  /** Whether the kernel rejected the IPVS service for a virtual server. */
  readonly isRejected: (id: string) => boolean
}

/** Installs and removes marks. Calls must not overlap. */
export class AppliedMarks {
  readonly #components: AppliedMarksComponents
  /** The installed marks, or undefined if they are unknown. */
  #installed: Map<number, readonly PacketMark[]> | undefined
  /** Marks that need to be reconciled. */
  readonly #dirty = new Set<number>()

  constructor(components: AppliedMarksComponents) {
    this.#components = components
  }

  /** Number of marks known to be installed. */
  get size(): number {
    return this.#installed?.size ?? 0
  }

  /**
   * Flags marks that were added or removed, or whose service has since been accepted or rejected.
   */
  markDirty(marks: Iterable<number>): void {
    for (const mark of marks) this.#dirty.add(mark)
  }

  /** Removes the marks that are no longer desired. Call it before deleting their services. */
  async removeStale(): Promise<void> {
    const installed = this.#installed
    if (installed === undefined) return
    await this.#change(
      installed,
      [...this.#dirty].filter((mark) => this.#desiredMarks(mark).length === 0),
    )
  }

  /** Installs all desired marks and removes any others. */
  async install(): Promise<void> {
    const installed = this.#installed
    if (installed === undefined) return this.#installAll()
    await this.#change(installed, [...this.#dirty])
    this.#dirty.clear()
  }

  async #installAll(): Promise<void> {
    const all = new Map<number, readonly PacketMark[]>()
    for (const mark of this.#components.desired.marks()) {
      const marks = this.#desiredMarks(mark)
      if (marks.length > 0) all.set(mark, marks)
    }
    await this.#components.marks.apply([...all.values()].flat())
    this.#installed = all
    this.#dirty.clear()
  }

  async #change(
    installed: Map<number, readonly PacketMark[]>,
    marks: readonly number[],
  ): Promise<void> {
    const isInstalled = (mark: number): boolean => (installed.get(mark) ?? []).length > 0
    const isDesired = (mark: number): boolean => this.#desiredMarks(mark).length > 0
    // A mark whose addresses have changed is removed and added in the same transaction.
    const changed = marks.filter(
      (mark) => !isDeepStrictEqual(installed.get(mark) ?? [], this.#desiredMarks(mark)),
    )
    const removed = changed.filter((mark) => isInstalled(mark))
    const added = changed.filter((mark) => isDesired(mark))
    if (removed.length + added.length === 0) return
    // The record of the installed marks is invalid until the change succeeds.
    this.#installed = undefined
    await this.#components.marks.change({
      added: added.flatMap((mark) => this.#desiredMarks(mark)),
      removed: removed.flatMap((mark) => installed.get(mark) ?? []),
    })
    for (const mark of removed) installed.delete(mark)
    for (const mark of added) installed.set(mark, this.#desiredMarks(mark))
    this.#installed = installed
  }

  /**
   * Returns the packet marks to install for a mark value. A published port whose service was
   * rejected gets none, so the userspace load balancer handles it.
   */
  #desiredMarks(mark: number): readonly PacketMark[] {
    const { desired, isRejected } = this.#components
    const placement = desired.owner(mark)
    if (placement === undefined) return []
    const { marks, server } = placement
    return server.protocol !== 'any' && isRejected(server.id) ? [] : marks
  }
}
