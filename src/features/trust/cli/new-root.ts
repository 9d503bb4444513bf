/** The flags and steps for a new root, which `init` and `rotate` share. */
import { generateKey, type SigningKey } from '../../../trust/tuf/keys.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { invalidFlag, type CommandContext, type Flag } from '../../../cli/parser/command.ts'
import { ENCRYPT_FLAG, YEAR_SECONDS, lifetimeFlag } from '../../../cli/signing/flags.ts'
import type { KeyRing } from '../../../cli/signing/key-ring.ts'

/** @limit images Root keys of the trust repository. */
const ROOT_KEYS_MAX = 16
const ROOT_LIFETIME_SECONDS = 10 * YEAR_SECONDS

export const NEW_ROOT_FLAGS: readonly Flag[] = [
  ENCRYPT_FLAG,
  {
    name: 'new-root-keys',
    kind: 'uint',
    help: 'Number of root keys to create',
  },
  {
    name: 'root-expires',
    kind: 'string',
    value: 'duration',
    help: 'How long the root is valid (default 10y)',
  },
  {
    name: 'threshold',
    kind: 'uint',
    help: 'Number of root keys that a rotation needs (default: a majority)',
  },
]

export function generateRootKeys(args: Arguments): SigningKey[] | undefined {
  const length = args.number('new-root-keys', 'uint')
  if (length === undefined) return undefined
  if (length >= 1 && length <= ROOT_KEYS_MAX) return Array.from({ length }, generateKey)
  throw invalidFlag('new-root-keys', String(length), `must be between 1 and ${ROOT_KEYS_MAX}`)
}

export function chooseThreshold(args: Arguments, keyCount: number): number {
  const threshold = args.number('threshold', 'uint') ?? Math.floor(keyCount / 2) + 1
  if (threshold >= 1 && threshold <= keyCount) return threshold
  const rule = `must be between 1 and the number of root keys (${keyCount}); see --new-root-keys`
  throw invalidFlag('threshold', String(threshold), rule)
}

/** Without the flag, a rotation never shortens the root's life. */
export function rootExpiry(context: CommandContext, args: Arguments, currentMs = 0): number {
  const seconds = lifetimeFlag(args, 'root-expires')
  const expiresMs = context.now() + (seconds ?? ROOT_LIFETIME_SECONDS) * 1000
  return seconds === undefined ? Math.max(expiresMs, currentMs) : expiresMs
}

/** Stores new keys before any swarm depends on them, and returns the lines that describe them. */
export async function storeKeys(
  keys: KeyRing,
  created: { rootKeys: readonly SigningKey[]; threshold: number; key: SigningKey | undefined },
): Promise<string> {
  const { rootKeys, threshold, key } = created
  const lines: string[] = []
  if (key !== undefined) lines.push(`Signing key: ${await keys.store('signing', key)}`)
  for (const rootKey of rootKeys) lines.push(`Root key:    ${await keys.store('root', rootKey)}`)
  if (rootKeys.length > 0) {
    lines.push(
      'Move the root keys to offline storage. Only skein trust rotate needs them ' +
        `(${threshold} of ${rootKeys.length}).`,
    )
  }
  return lines.map((line) => `${line}\n`).join('')
}
