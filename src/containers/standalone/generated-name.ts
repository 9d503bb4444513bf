/** Names for containers that their user did not name. */
import type { Random } from '../../base/random.ts'

const QUALITIES =
  'able brave bright calm clever daring eager early fair fast fine firm gentle glad happy honest ' +
  'keen kind lively lucky merry neat noble patient plain proud quick quiet ready sharp steady ' +
  'strong sunny swift tidy vivid warm wise young'

/** People to whom networks and containers owe something. */
const PEOPLE =
  'allen babbage baran berners_lee cerf clark codd dijkstra diffie engelbart floyd hamilton hellman ' +
  'hoare hopper kahn kernighan kleinrock knuth lamport lamarr liskov lovelace merkle metcalfe ' +
  'milner perlman postel ritchie shannon stallman thompson torvalds turing wilkes wirth zuse'

/** Two words that no name of `isTaken` has; with a number when that takes too long. */
export function inventName(random: Random, isTaken: (name: string) => boolean): string {
  const pick = (words: string): string => {
    const list = words.split(' ')
    return list[random.integer(list.length)] ?? ''
  }
  for (let attempt = 0; ; attempt += 1) {
    const digits = attempt < 5 ? '' : String(random.integer(10 ** Math.min(attempt, 9)))
    const name = `${pick(QUALITIES)}_${pick(PEOPLE)}${digits}`
    if (!isTaken(name)) return name
  }
}
