/** Validates and orders versions as in Semantic Versioning 2.0.0 (https://semver.org). */
import { SwarmError } from '../base/errors.ts'

const NUMBER = String.raw`(?:0|[1-9]\d*)`
const IDENTIFIERS = String.raw`[\dA-Za-z-]+(?:\.[\dA-Za-z-]+)*`
const VERSION_PATTERN = new RegExp(
  String.raw`^(${NUMBER}\.${NUMBER}\.${NUMBER})(?:-(${IDENTIFIERS}))?(?:\+${IDENTIFIERS})?$`,
)

const VERSION_CHARACTERS_MAX = 64

export function isVersion(text: unknown): text is string {
  if (typeof text !== 'string') return false
  return text.length <= VERSION_CHARACTERS_MAX && VERSION_PATTERN.test(text)
}

/**
 * Returns a negative number if `a` is older than `b`, and a positive one if it is newer. A
 * pre-release is older than its release, and build metadata is ignored.
 * @throws INVALID_ARGUMENT
 */
export function compareVersions(a: string, b: string): number {
  const [left, right] = [parseVersion(a), parseVersion(b)]
  return (
    compareLists(left.core, right.core) ||
    Number(left.preRelease.length === 0) - Number(right.preRelease.length === 0) ||
    compareLists(left.preRelease, right.preRelease)
  )
}

function parseVersion(text: string): Readonly<Record<'core' | 'preRelease', readonly string[]>> {
  const [, core, preRelease] = VERSION_PATTERN.exec(text) ?? []
  if (core === undefined) {
    throw new SwarmError('INVALID_ARGUMENT', `"${text}" is not a version such as 1.2.3`)
  }
  return { core: core.split('.'), preRelease: preRelease?.split('.') ?? [] }
}

function compareLists(a: readonly string[], b: readonly string[]): number {
  const orders = a.slice(0, b.length).map((item, at) => compareIdentifiers(item, b[at] ?? ''))
  return orders.find((order) => order !== 0) ?? a.length - b.length
}

/** Numbers are compared by value, and come before words. */
function compareIdentifiers(a: string, b: string): number {
  const [isNumberA, isNumberB] = [/^\d+$/.test(a), /^\d+$/.test(b)]
  if (isNumberA && isNumberB) return Number(BigInt(a) - BigInt(b))
  if (isNumberA !== isNumberB) return isNumberA ? -1 : 1
  return Number(a > b) - Number(a < b)
}
