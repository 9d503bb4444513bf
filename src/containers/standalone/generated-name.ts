/** Generates names for containers that are created without one. */
import type { Random } from '../../base/random.ts'

const ADJECTIVES =
  'able brave bright calm clever daring eager early fair fast fine firm gentle glad happy honest ' +
  'keen kind lively lucky merry neat noble patient plain proud quick quiet ready sharp steady ' +
  'strong sunny swift tidy vivid warm wise young'

/** People who contributed to networking and containers. */
const PEOPLE =
  'allen babbage baran berners_lee cerf clark codd dijkstra diffie engelbart floyd hamilton hellman ' +
  'hoare hopper kahn kernighan kleinrock knuth lamport lamarr liskov lovelace merkle metcalfe ' +
  'milner perlman postel ritchie shannon stallman thompson torvalds turing wilkes wirth zuse'

/** Returns an unused two-word name. After a few collisions, it appends a number. */
export function generateName(random: Random, isTaken: (name: string) => boolean): string {
  const pick = (words: string): string => {
    const list = words.split(' ')
    return list[random.integer(list.length)] ?? ''
  }
  for (let attempt = 0; ; attempt += 1) {
    const digits = attempt < 5 ? '' : String(random.integer(10 ** Math.min(attempt, 9)))
    const name = `${pick(ADJECTIVES)}_${pick(PEOPLE)}${digits}`
    if (!isTaken(name)) return name
  }
}
