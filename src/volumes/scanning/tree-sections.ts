/**
 * A scan divides its walk into sections of a few hundred files, each with a checksum of its own
 * (`tree-checksum.ts`). Checking them costs little more than listing the files, and the next scan
 * needs to look closely only at the sections that differ.
 */
import { at } from '../../base/assert.ts'
import type { Settling } from './settling.ts'
import { TreeChecksum, type TreeProof } from './tree-checksum.ts'
import { walkTree, type FileBatch } from './tree-walk.ts'
import { PathRanges } from './walk-order.ts'

/** The paths from `start` to the start of the next section. */
export interface Section {
  readonly start: string
  /** Unset if the section has changed, or a checksum could not reveal that. */
  readonly proof?: TreeProof | undefined
  /** Set if the stored scan has the section's part of the manifest. */
  readonly packId?: string | undefined
}

interface CheckOptions {
  readonly key: Buffer
  readonly settling: Settling
  readonly signal?: AbortSignal | undefined
  /** Any other section loses its proof. */
  readonly isWanted: (section: Section) => boolean
}

export function rangesOf(
  sections: readonly Section[],
  isWanted: (section: Section, index: number) => boolean,
): PathRanges | undefined {
  if (sections.length === 0) return undefined
  return new PathRanges(
    sections.map((section, index) => ({
      start: section.start,
      isWanted: isWanted(section, index),
    })),
  )
}

/** Returns the sections, in which only those that a scan would find unchanged keep a proof. */
export async function checkSections(
  root: string,
  sections: readonly Section[],
  { key, settling, signal, isWanted }: CheckOptions,
): Promise<readonly Section[]> {
  const ranges = rangesOf(sections, (section) => section.proof !== undefined && isWanted(section))
  if (ranges === undefined) return sections
  const proofs = new Map<number, TreeProof | undefined>()
  /** The walk selects the files of a section before it visits them. */
  const checks = new Map<number, SectionCheck>()
  const checkOf = ({ range }: FileBatch): SectionCheck =>
    checks.getOrInsertComputed(range, () => new SectionCheck(at(sections, range), key, settling))
  const finishBefore = (end: number): void => {
    for (const [range, check] of checks) {
      if (range >= end) return
      proofs.set(range, check.finish())
      checks.delete(range)
    }
  }
  await walkTree(root, {
    signal,
    ranges,
    select(batch) {
      const { same } = checkOf(batch)
      return settling.beforeRead(batch.files.filter((file) => same.isRecent(file)))
    },
    visit(batch) {
      finishBefore(batch.range)
      checkOf(batch).add(batch)
    },
  })
  finishBefore(sections.length)
  return sections.map((section, range) => {
    const proof = proofs.get(range)
    return proof === section.proof ? section : { ...section, proof }
  })
}

class SectionCheck {
  readonly same: TreeChecksum
  readonly #proof: TreeProof | undefined
  readonly #settling: Settling
  /** Spares the next check the files that have settled in the meantime. */
  readonly #next: TreeChecksum | undefined

  constructor({ proof }: Section, key: Buffer, settling: Settling) {
    this.#proof = proof
    this.#settling = settling
    this.same = TreeChecksum.like(proof, settling.isAhead, key)
    if (settling.cutoffNs > this.same.cutoffNs)
      this.#next = new TreeChecksum(settling.cutoffNs, settling.isAhead, key)
  }

  add(batch: FileBatch): void {
    this.same.add(batch)
    this.#next?.add(batch)
  }

  finish(): TreeProof | undefined {
    if (this.same.finish()?.checksum !== this.#proof?.checksum) return undefined
    return this.#next !== undefined && this.#settling.hasSettled ? this.#next.finish() : this.#proof
  }
}
