/**
 * Parses the `--update-*` and `--rollback-*` flags. The behaviour follows Docker's `updateOptions`.
 */
import { withoutUndefined } from '../../base/without-undefined.ts'
import type { UpdateConfig } from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { invalidFlag } from '../parser/command.ts'

const ACTIONS = ['pause', 'continue', 'rollback'] as const
const ORDERS = ['start-first', 'stop-first'] as const

/**
 * Parses the `--update-*` or `--rollback-*` flags. Returns undefined if none of them is set.
 * @throws CommandError
 */
export function parseUpdateConfig(
  args: Arguments,
  kind: 'update' | 'rollback',
): UpdateConfig | undefined {
  const config: UpdateConfig = withoutUndefined({
    Parallelism: args.number(`${kind}-parallelism`, 'uint'),
    Delay: args.number(`${kind}-delay`, 'duration'),
    Monitor: args.number(`${kind}-monitor`, 'duration'),
    FailureAction: parseChoice(args, `${kind}-failure-action`, ACTIONS),
    Order: parseChoice(args, `${kind}-order`, ORDERS),
    MaxFailureRatio: parseRatio(args, `${kind}-max-failure-ratio`),
  })
  if (Object.keys(config).length === 0) return undefined
  // Docker treats a missing parallelism as 0 (all at once), so the Docker CLI always sends the
  // default explicitly.
  return { Parallelism: 1, ...config }
}

function parseChoice<T extends string>(
  args: Arguments,
  name: string,
  choices: readonly T[],
): T | undefined {
  const text = args.text(name)
  if (text === undefined) return undefined
  const found = choices.find((value) => value === text)
  if (found === undefined) throw invalidFlag(name, text, `must be one of ${choices.join(', ')}`)
  return found
}

function parseRatio(args: Arguments, name: string): number | undefined {
  const text = args.text(name)
  if (text === undefined) return undefined
  const ratio = /^\d*\.?\d+$/.test(text) ? Number(text) : NaN
  if (ratio >= 0 && ratio <= 1) return ratio
  throw invalidFlag(name, text, 'must be between 0 and 1')
}
