/** Validates or generates the name of a standalone container. */
import { SwarmError } from '../../base/errors.ts'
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

const NAME = /^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/

/** `findNameOwner` returns who has a name, if anyone. @throws INVALID_ARGUMENT, ALREADY_EXISTS */
export function chooseName(
  random: Random,
  requested: string,
  findNameOwner: (name: string) => string | undefined,
): string {
  const name = requested.replace(/^\//, '')
  if (name === '') {
    return generateName(random, (candidate) => findNameOwner(candidate) !== undefined)
  }
  if (!NAME.test(name)) {
    const message = `Invalid container name (${name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed`
    throw new SwarmError('INVALID_ARGUMENT', message)
  }
  const owner = findNameOwner(name)
  if (owner === undefined) return name
  const message =
    `Conflict. The container name "/${name}" is already in use by container "${owner}". ` +
    'You have to remove (or rename) that container to be able to reuse that name.'
  throw new SwarmError('ALREADY_EXISTS', message)
}

/** Returns an unused two-word name. After a few collisions, it appends a number. */
function generateName(random: Random, isTaken: (name: string) => boolean): string {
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
