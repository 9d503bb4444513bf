/** The random choices that the generators of projects and of YAML share. */
import { seededRandom } from '../../src/base/random.ts'

export interface Dice {
  readonly chance: (percent: number) => boolean
  readonly pick: <T>(items: readonly T[]) => T
  /** Picks from two lists whose items are separated by `¦`. The odd forms are often invalid. */
  readonly word: (usual: string, odd?: string) => string
  /** Makes between one and `most` items. */
  readonly some: <T>(most: number, make: () => T) => T[]
}

export function seededDice(seed: number): Dice {
  const random = seededRandom(seed)
  const chance = (percent: number): boolean => random.integer(1000) < percent * 10
  const pick = <T>(items: readonly T[]): T => items[random.integer(items.length)] as T
  return {
    chance,
    pick,
    word: (usual, odd = usual) => pick((chance(6) ? odd : usual).split('¦')),
    some: (most, make) => Array.from({ length: 1 + random.integer(most) }, make),
  }
}
