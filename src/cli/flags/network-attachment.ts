/** Parses the value of `--network`: a name, or Docker's long syntax with aliases. */
import type { TaskSpec } from '../../store/specs/spec.ts'
import { CommandError } from '../parser/command.ts'

/**
 * Parses `NAME` or `name=NAME[,alias=ALIAS]…`.
 * @throws CommandError
 */
export function parseNetworkAttachment(text: string): NonNullable<TaskSpec['Networks']>[number] {
  if (!text.includes('=')) {
    if (text === '') throw new CommandError('--network: a network name is required')
    return { Target: text }
  }
  let target = ''
  const aliases: string[] = []
  for (const field of text.split(',')) {
    const [key = '', value = ''] = field.split('=', 2)
    if (key === 'name') target = value
    else if (key === 'alias') aliases.push(value)
    else throw new CommandError(`invalid field "${key}" in --network: must be name or alias`)
  }
  if (target === '') throw new CommandError(`--network ${text}: "name" is required`)
  return { Target: target, ...(aliases.length === 0 ? {} : { Aliases: aliases }) }
}
