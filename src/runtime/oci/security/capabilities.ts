/**
 * A container's Linux capabilities: Docker's fourteen defaults, adjusted by the spec's add and drop
 * lists. They go into the bounding, effective and permitted sets, never into the inheritable or
 * ambient sets (CVE-2022-29162).
 */
import { SwarmError } from '../../../base/errors.ts'
import {
  ALL_CAPABILITIES,
  DEFAULT_CAPABILITIES,
  capabilityName,
} from '../../../formats/capabilities.ts'

/**
 * Returns a container's capabilities, sorted. Capabilities outside `available`, the set that this
 * process can grant, are omitted because the runtime would fail on them.
 * @throws INVALID_ARGUMENT if a name is not a Linux capability
 */
export function containerCapabilities(
  add: readonly string[],
  drop: readonly string[],
  available: ReadonlySet<string>,
): string[] {
  const result = new Set(drop.some(isAll) ? [] : DEFAULT_CAPABILITIES)
  for (const name of add) {
    for (const capability of isAll(name) ? ALL_CAPABILITIES : [normalise(name)]) {
      result.add(capability)
    }
  }
  for (const name of drop) if (!isAll(name)) result.delete(normalise(name))
  return [...result].filter((capability) => available.has(capability)).toSorted()
}

/** Decodes a hexadecimal capability mask from `/proc/<pid>/status`. */
export function decodeCapabilityMask(hexadecimal: string): ReadonlySet<string> {
  const mask = BigInt(`0x${hexadecimal}`)
  return new Set(ALL_CAPABILITIES.filter((_, bit) => (mask >> BigInt(bit)) & 1n))
}

function isAll(name: string): boolean {
  return /^(CAP_)?ALL$/i.test(name)
}

function normalise(name: string): string {
  const full = capabilityName(name)
  if (ALL_CAPABILITIES.includes(full)) return full
  throw new SwarmError('INVALID_ARGUMENT', `capability "${name}": no such capability`)
}
