/**
 * One node's figures for the two branches of a pair (`branch-use.ts`).
 *
 * A primary that hears its standby rarely stores anything. The standby has the figures from the
 * last heartbeat, stores them if it takes over, and gives them back when the two meet. This spares
 * flash storage, but if both nodes lose power, they forget up to ten minutes of figures.
 */
import {
  UNUSED,
  isWorthStoring,
  laterUse,
  sinceSnapshot,
  withRequests,
  withService,
  withoutCopied,
  type BranchFigures,
  type BranchUse,
} from './branch-use.ts'

/** Until a copy is this old, the standby is only a step behind a primary that it hears. */
const RECENT_COPY_MS = 120_000
/** Limits the writes while small figures grow quickly. */
const STORE_INTERVAL_MS = 2_000
/** While the standby has the figures, they matter only if both nodes lose their power. */
const HEARD_STORE_INTERVAL_MS = 600_000

interface Moment {
  /** Whether the task is running, and the node is on the LAN. */
  readonly isServing: boolean
  readonly isHeard: boolean
  /** Whether the partner has been silent for so long that a standby could take over. */
  readonly isAlone: boolean
  /** Whether the partner's keeper confirms that the task is running there. */
  readonly isPartnerServing: boolean
}

export class BranchLedger {
  /** Undefined while this node has only a copy. */
  #use: BranchUse | undefined
  #stored: BranchUse | undefined
  #storedMs: number
  #copyId: string | undefined
  #displaced: BranchUse | undefined
  #storedDisplaced: BranchUse | undefined
  /** The partner's figures, as it last sent them while it was the primary. */
  #rival: BranchUse | undefined
  /** Whether the last reading had a number of requests. */
  #isCounting = true
  /** Whether the daemon has been running since the last reading. */
  #isTiming = false
  #lacksTurn = false
  #isHeard = false
  #isAlone = false
  #wasUsedAlone = false
  /** Whether a reboot may have erased the requests from a time without a daemon. */
  #mayHaveGap = true
  #copiedMs: number
  #countedMs: number

  constructor({ use, displaced, copyId }: BranchFigures, nowMs: number) {
    this.#copyId = copyId
    this.#use = this.#stored = use
    this.#displaced = this.#storedDisplaced = displaced
    this.#copiedMs = this.#countedMs = nowMs
    this.#storedMs = nowMs - STORE_INTERVAL_MS
  }

  get use(): BranchUse | undefined {
    return this.#use
  }

  get rival(): BranchUse | undefined {
    return this.#rival
  }

  get displaced(): BranchUse | undefined {
    return this.#displaced
  }

  get figures(): BranchFigures {
    return { use: this.#use ?? UNUSED, displaced: this.#displaced, copyId: this.#copyId }
  }

  /** Whether a standby's task has served clients, but its daemon died before it took the turn. */
  get lacksTurn(): boolean {
    return this.#lacksTurn
  }

  /** The figures to keep across a restart. They change rarely. */
  get stored(): BranchFigures {
    const copyId = this.#stored === undefined ? undefined : this.#copyId
    return { use: this.#stored, displaced: this.#storedDisplaced, copyId }
  }

  /** Undefined unless this node is without its partner, and counts its requests. */
  get isUnusedAlone(): boolean | undefined {
    return this.#isAlone && this.#isCounting ? !this.#wasUsedAlone : undefined
  }

  addRequests(count: number | undefined): void {
    this.#wasUsedAlone = this.#isAlone && (this.#wasUsedAlone || (count ?? 0) > 0)
    this.#isCounting = count !== undefined
    if (this.#use === undefined && !this.#isTiming && (count ?? 0) > 0) {
      this.#use = UNUSED
      this.#lacksTurn = true
    }
    const when = { isHeard: this.#isHeard, isTimed: this.#isTiming }
    this.#use &&= withRequests(this.#use, count ?? 0, when)
    this.#isTiming = true
  }

  onStall(): void {
    this.#isTiming = false
  }

  /** Call it if the kernel has kept counting since the previous daemon. */
  onCountersFound(): void {
    this.#mayHaveGap = false
  }

  /** Counts the time since the last call. */
  advance(now: Moment, nowMs: number): void {
    const elapsedMs = Math.round(nowMs - this.#countedMs)
    this.#countedMs = nowMs
    this.#isHeard = now.isHeard
    this.#isAlone = now.isAlone
    const [use, stored] = [this.#use, this.#stored ?? UNUSED]
    const rival = this.#rival ?? (use === undefined ? UNUSED : undefined)
    if (now.isPartnerServing) this.#rival = rival && withService(rival, elapsedMs, false)
    if (use === undefined) return
    const isAhead = this.#displaced !== undefined || nowMs - this.#copiedMs > RECENT_COPY_MS
    if (now.isServing && (isAhead || now.isAlone))
      this.#use = withService(use, elapsedMs, this.#isCounting)
    const isShared = now.isHeard && this.#displaced === undefined
    const intervalMs = isShared ? HEARD_STORE_INTERVAL_MS : STORE_INTERVAL_MS
    if (nowMs - this.#storedMs < intervalMs || !isWorthStoring(use, stored)) return
    this.#stored = use
    this.#storedMs = nowMs
  }

  /** Removes the copied use from this node's figures, and returns the partner's without it. */
  reconcile(partner: BranchFigures): BranchFigures {
    const own = withoutCopied({ use: this.#use, displaced: this.#displaced }, partner.copyId)
    const stored = withoutCopied(this.stored, partner.copyId)
    this.#use = own.use
    this.#displaced = own.displaced
    this.#stored = stored.use
    this.#storedDisplaced = stored.displaced
    return withoutCopied(partner, this.#copyId)
  }

  /** Call it with the figures of a partner that is the primary. */
  onPrimaryHeard(figures: BranchFigures): void {
    const { use } = figures
    this.#recall(figures)
    // The partner may have forgotten what it did before this node took over.
    const known = this.#displaced && { ...this.#displaced, uncountedMs: 0 }
    this.#rival = use && laterUse(use, known ?? use)
  }

  /** Call it with the figures of a partner that is not. */
  onStandbyHeard(figures: BranchFigures): void {
    const { use } = figures
    if (this.#displaced === undefined || use === undefined) return
    this.#recall(figures)
    this.#displaced = laterUse(this.#displaced, use)
    if (isWorthStoring(this.#displaced, this.#storedDisplaced ?? UNUSED))
      this.#storedDisplaced = this.#displaced
  }

  /** Takes back what the partner remembers of this node's branch. */
  #recall({ displaced }: BranchFigures): void {
    if (displaced === undefined) return
    const hasGap = this.#mayHaveGap && this.#use?.untimedRequests === 0
    const uncountedMs = hasGap ? displaced.uncountedMs : 0
    this.#use &&= laterUse(this.#use, { ...displaced, uncountedMs })
  }

  onTakeover(how: { readonly hasFinalCopy: boolean; readonly isChosen: boolean }): void {
    const use = this.#use ?? UNUSED
    const snapshot = use.snapshot && { ...use.snapshot, endsDisplaced: false }
    this.#use = this.#stored = { ...use, snapshot, isChosen: how.isChosen || undefined }
    this.#displaced = this.#storedDisplaced = how.hasFinalCopy ? undefined : (this.#rival ?? UNUSED)
    this.#rival = undefined
    this.#lacksTurn = false
  }

  onDeposed(): void {
    this.#stored = this.#use
    this.#rival = undefined
  }

  onSnapshot(): void {
    if (this.#use === undefined) return
    const { isChosen: _isChosen, snapshot: _earlier, ...counts } = this.#use
    const snapshot = { ...counts, endsDisplaced: this.#displaced !== undefined }
    this.#use = { ...this.#use, snapshot }
  }

  onSnapshotTaken(id: string): void {
    const [use, stored] = [this.#use, this.#stored ?? UNUSED]
    if (use?.snapshot === undefined || use.snapshot.id !== undefined) return
    this.#use = { ...use, snapshot: { ...use.snapshot, id } }
    // After a power cut, the stored figures would otherwise count what the copy holds.
    if (isWorthStoring(stored, UNUSED)) this.#stored = this.#use
  }

  onCopyFound(id: string): void {
    if (id === this.#copyId) return
    this.#copyId = id
    // The copy has replaced any branch. An empty one still lets the node start if no more come.
    this.#use &&= UNUSED
    this.#stored &&= UNUSED
    this.#displaced = this.#storedDisplaced = undefined
    // Figures that do not name the snapshot are older than it.
    const rival = this.#rival
    this.#rival = rival && (rival.snapshot?.id === id ? sinceSnapshot(rival) : UNUSED)
  }

  /** Call it when both nodes have the same data again. */
  onCopied(isPrimary: boolean, nowMs: number): void {
    const use = { ...sinceSnapshot(this.#use ?? UNUSED), isChosen: undefined }
    this.#use = isPrimary ? use : undefined
    this.#stored = isPrimary ? UNUSED : undefined
    this.#rival = this.#displaced = this.#storedDisplaced = this.#copyId = undefined
    this.#mayHaveGap = this.#lacksTurn = false
    this.#copiedMs = this.#storedMs = nowMs
  }
}
