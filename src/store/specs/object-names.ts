/** Docker's rules for names, and the substitutes for the names that only Compose accepts. */
import { sha256Hex } from '../../base/identifiers.ts'

/** @limit services Name of a secret or config. */
const FILE_LENGTH_MAX = 64
const FILE_RULE = { pattern: /^[a-zA-Z0-9](?:[\w.-]*[a-zA-Z0-9])?$/, lengthMax: FILE_LENGTH_MAX }

export const NAME_RULES = {
  networks: {
    pattern: /^[a-zA-Z0-9][\w.-]*$/,
    lengthMax: Infinity,
  },
  /** @limit services Name of a service. It must fit in a DNS label. */
  services: { pattern: /^[a-zA-Z0-9](?:[\w-]*[a-zA-Z0-9])?$/, lengthMax: 63 },
  secrets: FILE_RULE,
  configs: FILE_RULE,
} as const

export type NamedKind = keyof typeof NAME_RULES

/**
 * Returns `name` if it is valid, and otherwise a similar name that ends in a hash of it. Deployed
 * objects are found by the result, so it must never change.
 */
export function fittedName(kind: NamedKind, name: string): string {
  const { pattern, lengthMax } = NAME_RULES[kind]
  if (name.length <= lengthMax && pattern.test(name)) return name
  const plain = name.replaceAll(/[^\w-]/g, '-').replace(/^[_-]*/, '') || 'x'
  // The start identifies the project, and the end identifies the object.
  const short = plain.length > 54 ? `${plain.slice(0, 36)}-${plain.slice(-17)}` : plain
  return `${short}-${sha256Hex(name).slice(0, 8)}`
}
