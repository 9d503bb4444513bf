/** Validates or generates the name of a standalone container. */
import { SwarmError } from '../../base/errors.ts'
import type { Random } from '../../base/random.ts'
import { generateName } from './generated-name.ts'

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
