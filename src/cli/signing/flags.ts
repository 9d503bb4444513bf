/** The flags that several `skein trust` commands share. */
import { parseDuration } from '../../formats/quantity.ts'
import type { Arguments } from '../parser/arguments.ts'
import { invalidFlag, type Flag } from '../parser/command.ts'

const DAY_SECONDS = 24 * 3_600
export const YEAR_SECONDS = 365 * DAY_SECONDS

const UNIT_SECONDS: Readonly<Record<string, number>> = {
  d: DAY_SECONDS,
  w: 7 * DAY_SECONDS,
  y: YEAR_SECONDS,
}

export const DIRECTORY_FLAG: Flag = {
  name: 'trust-dir',
  kind: 'string',
  value: 'path',
  help: 'Directory with your keys (default: $SKEIN_TRUST_DIR, or ~/.config/skein/trust)',
}

export const ENCRYPT_FLAG: Flag = {
  name: 'encrypt',
  kind: 'boolean',
  help: 'Ask for a passphrase to protect new keys (or set $SKEIN_TRUST_PASSPHRASE)',
}

/** The flags of every command that signs the repository. */
export const SIGNING_FLAGS: readonly Flag[] = [
  {
    name: 'expires',
    kind: 'string',
    value: 'duration',
    help: 'How long the metadata is valid, such as 90d or 2y (default: as before, at first 1y)',
  },
  {
    name: 'key',
    kind: 'string',
    value: 'path',
    help: 'Signing key (default: the one in the trust directory)',
  },
  DIRECTORY_FLAG,
]

export const ORPHANED_FLAG: Flag = {
  name: 'orphaned',
  kind: 'string',
  value: 'keep|drop',
  help: 'What to do with changes that only a removed signing key vouches for',
}

/** Reads a lifetime such as `90d`, `2y` or `12h`, in seconds. @throws CommandError */
export function lifetimeFlag(args: Arguments, name: string): number | undefined {
  const given = args.text(name)
  if (given === undefined) return undefined
  const text = given.replaceAll(' ', '').toLowerCase()
  const [, amount, unit = ''] = /^(\d+(?:\.\d+)?)([dwy])$/.exec(text) ?? []
  const seconds =
    amount === undefined ? parseDuration(text) / 1e9 : Number(amount) * (UNIT_SECONDS[unit] ?? NaN)
  // The lower limit catches `6m`, which means minutes and not months.
  if (seconds >= 3_600 && seconds <= 100 * YEAR_SECONDS) return Math.round(seconds)
  throw invalidFlag(name, given, 'must be between 1h and 100y, such as 12h, 90d or 2y')
}

/** @throws CommandError */
export function orphanedFlag(args: Arguments): 'keep' | 'drop' | undefined {
  const given = args.text('orphaned')
  const choice = given?.toLowerCase()
  if (choice === undefined || choice === 'keep' || choice === 'drop') return choice
  throw invalidFlag('orphaned', given ?? '', 'must be keep or drop')
}
