/** `--update-*` and `--rollback-*`. Source: docker `updateOptions`, in its behaviour. */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { UpdateConfig } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, EXIT_WRONG_FLAG } from '../parser/command.ts'

const ACTIONS = ['pause', 'continue', 'rollback'] as const
const ORDERS = ['start-first', 'stop-first'] as const

/** What the flags say, undefined if there are none. @throws CommandError */
export function updateConfigOf(
  given: Arguments,
  kind: 'update' | 'rollback',
): UpdateConfig | undefined {
  const config: UpdateConfig = withoutUndefined({
    Parallelism: given.number(`${kind}-parallelism`, 'uint'),
    Delay: given.number(`${kind}-delay`, 'duration'),
    Monitor: given.number(`${kind}-monitor`, 'duration'),
    FailureAction: choice(given, `${kind}-failure-action`, ACTIONS),
    Order: choice(given, `${kind}-order`, ORDERS),
    MaxFailureRatio: ratioOf(given, `${kind}-max-failure-ratio`),
  })
  if (Object.keys(config).length === 0) return undefined
  // Docker reads an absent parallelism as 0, all at once; its client sends the default.
  return { Parallelism: 1, ...config }
}

function choice<T extends string>(
  given: Arguments,
  name: string,
  choices: readonly T[],
): T | undefined {
  const text = given.text(name)
  if (text === undefined) return undefined
  const found = choices.find((one) => one === text)
  if (found === undefined) throw wrong(name, text, `must be one of ${choices.join(', ')}`)
  return found
}

function ratioOf(given: Arguments, name: string): number | undefined {
  const text = given.text(name)
  if (text === undefined) return undefined
  const ratio = /^\d*\.?\d+$/.test(text) ? Number(text) : NaN
  if (ratio >= 0 && ratio <= 1) return ratio
  throw wrong(name, text, 'must be between 0 and 1')
}

function wrong(name: string, text: string, reason: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "--${name}" flag: ${reason}`, {
    exitCode: EXIT_WRONG_FLAG,
    showUsage: true,
  })
}
