/**
 * Keeps the data directory readable for the previous release while a new one is on trial. If the
 * node stored an entry in a newer format and was then rolled back, it could neither resume its
 * membership nor be upgraded again over the mesh. Raft resends what is withheld.
 */
export class FormatLimit {
  #format: number | undefined
  #hasWithheld = false

  /** `format` is the newest one that the previous release reads. */
  constructor(format: number) {
    this.#format = format
  }

  /** Whether a leader has sent something that this node cannot accept before the trial ends. */
  get hasWithheld(): boolean {
    return this.#hasWithheld
  }

  withholds(isReadableAt: (format: number) => boolean): boolean {
    if (this.#format === undefined || isReadableAt(this.#format)) return false
    this.#hasWithheld = true
    return true
  }

  lift(): void {
    this.#format = undefined
  }
}
