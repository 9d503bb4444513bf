/** Reports the failures of floating addresses as limitations of this node. */
import { failureOf, type LimitationReporter } from '../../store/tables/node-limitations.ts'

export interface Failure {
  readonly message: string
  readonly advice: string
  /** Set if the operator has probably chosen this, so that it does not fail `status --check`. */
  readonly isExpected?: boolean
}

export function reportFailures(
  to: LimitationReporter,
  topic: string,
  failures: readonly Failure[],
): void {
  const advice = [...new Set(failures.map((failure) => failure.advice))].join('; ')
  const messages = failures.map(({ message }) => message)
  const limitation = failureOf(messages, { advice })
  const isExpected = failures.every((failure) => failure.isExpected === true)
  to.set(topic, limitation && { ...limitation, ...(isExpected && { isExpected }) })
}

/** Holds back each failure until it has been seen continuously for `confirmMs`. */
export class LastingFailures {
  readonly #confirmMs: number
  /** The monotonic time at which each current failure was first seen, by its message. */
  #seenAtMs = new Map<string, number>()

  constructor(confirmMs: number) {
    this.#confirmMs = confirmMs
  }

  /** Replaces the current failures, and returns those that have lasted. */
  confirm(failures: readonly Failure[], nowMs: number): Failure[] {
    const seenAtMs = ({ message }: Failure): number => this.#seenAtMs.get(message) ?? nowMs
    this.#seenAtMs = new Map(failures.map((failure) => [failure.message, seenAtMs(failure)]))
    return failures.filter((failure) => nowMs - seenAtMs(failure) >= this.#confirmMs)
  }
}
