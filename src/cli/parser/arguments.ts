/** A parsed command line, as produced by `parse-arguments.ts`. */
import { QUANTITIES } from '../../formats/quantity.ts'

/** The flags and positional arguments of a command. */
export class Arguments {
  readonly #values: ReadonlyMap<string, readonly string[]>
  readonly positionals: readonly string[]

  constructor(values: ReadonlyMap<string, readonly string[]>, positionals: readonly string[]) {
    this.#values = values
    this.positionals = positionals
  }

  has(name: string): boolean {
    return this.#values.has(name)
  }

  /** Whether a boolean flag is set. */
  flag(name: string): boolean {
    return this.#values.get(name)?.at(-1) === 'true'
  }

  /** Returns a copy in which a boolean flag is set. */
  withFlag(name: string): Arguments {
    return new Arguments(new Map([...this.#values, [name, ['true']]]), this.positionals)
  }

  /** Returns a copy in which a flag was not given. */
  without(name: string): Arguments {
    return new Arguments(
      new Map([...this.#values].filter(([key]) => key !== name)),
      this.positionals,
    )
  }

  withoutFirstPositional(): Arguments {
    return new Arguments(this.#values, this.positionals.slice(1))
  }

  /** The last value of a flag. */
  text(name: string): string | undefined {
    return this.#values.get(name)?.at(-1)
  }

  /** All values of a flag, in order. */
  list(name: string): readonly string[] {
    return this.#values.get(name) ?? []
  }

  /**
   * The last value of a numeric flag. Depending on `kind`, the result is a plain integer, a
   * duration in nanoseconds, a size in bytes, or a decimal number scaled by 10^9.
   */
  number(name: string, kind: keyof typeof QUANTITIES): number | undefined {
    const text = this.text(name)
    return text === undefined ? undefined : QUANTITIES[kind](text)
  }
}
