/**
 * The interface through which the driver marks packets for IPVS services. `NftMarks` implements it
 * with nftables, and a kernel without nftables could use another implementation.
 */
import type { EventFilter } from '../repair/kernel-repairs.ts'
import type { PacketMark } from './placement.ts'

/** Marks to install and to remove. */
export interface MarkChange {
  readonly added: readonly PacketMark[]
  readonly removed: readonly PacketMark[]
}

export interface PacketMarks {
  /** Selects the events that show a change to the marks, if the kernel sends any. */
  readonly events?: EventFilter
  /**
   * Replaces all marks.
   * @throws SwarmError if the outcome is unknown, in which case `apply` must be called again
   */
  apply(desired: readonly PacketMark[]): Promise<void>
  /** Changes the most recently applied marks. @throws the same errors as `apply` */
  change(change: MarkChange): Promise<void>
  /** Checks the installed marks and repairs them. Returns whether anything needed repair. */
  check(): Promise<boolean>
  /** Removes all marks and rules. */
  remove(): Promise<void>
  close(): void
}
