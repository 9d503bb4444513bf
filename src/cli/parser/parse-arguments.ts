/**
 * Parses command lines as Docker does: `--flag value`, `--flag=value`, `-f value`, `-fvalue`,
 * grouped short flags, and `--` to end the flags. Errors use Docker's wording. Node's `parseArgs`
 * splits the arguments into tokens, and this module interprets them.
 */
import { parseArgs } from 'node:util'
import { Arguments } from './arguments.ts'
import { CommandError, allFlags, usageError, type Command, type Flag } from './command.ts'
import { QUANTITIES, parseSwitch } from '../../formats/quantity.ts'
import { suggestionText } from '../../base/suggestions.ts'

/** Accepted both before and after the command. */
export const NO_COLOUR_FLAG: Flag = {
  name: 'no-color',
  kind: 'boolean',
  help: 'Disable coloured output (same as setting NO_COLOR)',
}

/** Flags that every command has. */
const COMMON_FLAGS: readonly Flag[] = [
  { name: 'help', short: 'h', kind: 'boolean', help: 'Print usage' },
  NO_COLOUR_FLAG,
]

/** @throws CommandError with Docker's message if a flag is unknown or invalid */
export function parseArguments(command: Command, args: readonly string[]): Arguments {
  const flags = [...allFlags(command), ...COMMON_FLAGS]
  const tokens = tokenize(flags, args)
  const values = new Map<string, string[]>()
  const positionals: string[] = []
  for (const token of tokens) {
    if (token.kind === 'option-terminator') continue
    if (token.kind === 'positional') {
      if (command.flagsFirst === true) {
        positionals.push(...args.slice(token.index))
        break
      }
      positionals.push(token.value)
      continue
    }
    const flag = requireFlag(flags, token)
    values.set(flag.name, [...(values.get(flag.name) ?? []), parseValue(flag, token)])
  }
  return new Arguments(expandJsonFlag(command, values), positionals)
}

/**
 * Expands `--json` to `--format json`.
 * @throws CommandError if both are given
 */
function expandJsonFlag(
  { flags }: Command,
  values: ReadonlyMap<string, readonly string[]>,
): ReadonlyMap<string, readonly string[]> {
  const hasFormat = flags.some(({ name }) => name === 'format')
  if (!hasFormat || values.get('json')?.at(-1) !== 'true') return values
  if (!values.has('format')) return new Map([...values, ['format', ['json']]])
  throw usageError('--json and --format cannot be used together')
}

/** @throws CommandError if there are too few or too many positional arguments */
export function checkArgumentCount(
  command: Pick<Command, 'minimum' | 'maximum'>,
  path: string,
  args: Arguments,
): void {
  const count = args.positionals.length
  const { minimum, maximum } = command
  if (count >= minimum && (maximum === undefined || count <= maximum)) return
  const problem =
    maximum === 0
      ? 'accepts no arguments'
      : minimum === maximum
        ? `requires ${argumentCountText(minimum)}`
        : count < minimum
          ? `requires at least ${argumentCountText(minimum)}`
          : `requires at most ${argumentCountText(maximum ?? 0)}`
  throw new CommandError(`skein: '${path}' ${problem}`, { showUsage: true })
}

/** Returns a warning for each flag that has no effect in combination with the others. */
export function unusedFlagWarnings({ flags }: Command, args: Arguments): string[] {
  const given = flags.filter(({ name, kind }) =>
    kind === 'boolean' ? args.flag(name) : args.has(name),
  )
  const isGiven = (other: string): boolean => given.some(({ name }) => name === other)
  return given.flatMap(({ name, needs, unusedWith = [] }) => {
    const other = unusedWith.find(isGiven)
    if (other !== undefined) return `--${name} has no effect with --${other}`
    if (needs === undefined || needs.some(isGiven)) return []
    return `--${name} has no effect without --${needs.join(' or --')}`
  })
}

interface OptionToken {
  readonly kind: 'option'
  readonly index: number
  readonly name: string
  /** The flag as it was typed: `-d` or `--detach`. */
  readonly rawName: string
  readonly value?: string | undefined
}

/** A token from `parseArgs`. */
type Token =
  | OptionToken
  | { readonly kind: 'positional'; readonly index: number; readonly value: string }
  | { readonly kind: 'option-terminator'; readonly index: number }

function tokenize(flags: readonly Flag[], args: readonly string[]): readonly Token[] {
  const options = Object.fromEntries(
    flags.map((flag) => [
      flag.name,
      {
        type: flag.kind === 'boolean' ? ('boolean' as const) : ('string' as const),
        ...(flag.short === undefined ? {} : { short: flag.short }),
      },
    ]),
  )
  const expanded = args.map((argument) => expandShortFlag(flags, argument))
  return parseArgs({ args: expanded, options, strict: false, allowPositionals: true, tokens: true })
    .tokens
}

/**
 * Expands `-d=false` to `--detach=false`, because `parseArgs` would read the short form as a group
 * of flags.
 */
function expandShortFlag(flags: readonly Flag[], argument: string): string {
  const match = /^-([a-zA-Z])=(.*)$/s.exec(argument)
  const flag = flags.find(
    (candidate) => candidate.short !== undefined && candidate.short === match?.[1],
  )
  return flag === undefined ? argument : `--${flag.name}=${match?.[2] ?? ''}`
}

function requireFlag(flags: readonly Flag[], token: OptionToken): Flag {
  const flag = flags.find((candidate) => candidate.name === token.name)
  if (flag !== undefined) return flag
  const text = token.rawName.startsWith('--')
    ? `unknown flag: --${token.name}${suggestFlag(flags, token.name)}`
    : `unknown shorthand flag: '${token.name}' in -${token.name}`
  throw usageError(text)
}

function suggestFlag(flags: readonly Flag[], name: string): string {
  return suggestionText(
    name,
    flags.map((flag) => flag.name),
    '--',
  )
}

function parseValue(flag: Flag, token: OptionToken): string {
  if (flag.kind === 'boolean') return normalizeBoolean(flag, token.value)
  if (token.value === undefined) {
    throw usageError(`flag needs an argument: ${token.rawName}`)
  }
  if (flag.kind !== 'string' && flag.kind !== 'list') checkQuantity(flag, token.value)
  return token.value
}

function checkQuantity(flag: Flag, text: string): void {
  if (flag.kind === 'boolean' || flag.kind === 'string' || flag.kind === 'list') return
  if (!Number.isNaN(QUANTITIES[flag.kind](text))) return
  throw invalidValue(flag, text, `must be a ${KIND_DESCRIPTIONS[flag.kind]}`)
}

const KIND_DESCRIPTIONS = {
  uint: 'non-negative integer',
  decimal: 'decimal number',
  bytes: 'size such as 512m (b|k|m|g)',
  duration: 'duration such as 1m30s (ns|us|ms|s|m|h)',
} as const

function normalizeBoolean(flag: Flag, value: string | undefined): string {
  const isOn = value === undefined || parseSwitch(value)
  if (isOn !== undefined) return String(isOn)
  throw invalidValue(flag, value ?? '', 'must be true or false')
}

function invalidValue(flag: Flag, value: string, reason: string): CommandError {
  const short = flag.short === undefined ? '' : `-${flag.short}, `
  return usageError(`invalid argument "${value}" for "${short}--${flag.name}" flag: ${reason}`)
}

function argumentCountText(count: number): string {
  return count === 1 ? '1 argument' : `${count} arguments`
}
