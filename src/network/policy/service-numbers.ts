import { createHash } from 'node:crypto'

/**
 * Gives each service a unique 32-bit number. It is a hash of the service's ID unless
 * that is taken, so a restarted daemon finds the same numbers in the kernel.
 */
export class ServiceNumbers {
  readonly #byService = new Map<string, { readonly number: number; references: number }>()
  /** A packet without a mark has the number 0. */
  readonly #used = new Set([0])

  numberOf(serviceId: string): number {
    return this.#byService.get(serviceId)?.number ?? 0
  }

  retain(serviceId: string): void {
    const known = this.#byService.get(serviceId)
    if (known !== undefined) {
      known.references += 1
      return
    }
    let number = createHash('sha256').update(serviceId).digest().readUInt32BE(0)
    while (this.#used.has(number)) number = (number + 1) % 2 ** 32
    this.#used.add(number)
    this.#byService.set(serviceId, { number, references: 1 })
  }

  release(serviceId: string): void {
    const known = this.#byService.get(serviceId)
    if (known === undefined || --known.references > 0) return
    this.#byService.delete(serviceId)
    this.#used.delete(known.number)
  }
}
