/**
 * Placement constraints such as `node.labels.disk==ssd` or `node.role != worker`. Comparison
 * ignores case, a missing label counts as empty, and an unknown key never matches. The behaviour
 * follows SwarmKit's `manager/constraint/constraint.go`.
 */
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { isInRange, parseIpv4, parseIpv4Range } from '../../base/ipv4.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** Maximum length of a constraint, in characters. */
const CONSTRAINT_LENGTH_MAX = 1024

const KEY = /^[a-z_][a-z0-9\-_.]+$/i
const VALUE = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i

/** The parts of a node that constraints can refer to. */
type NodeFacts = Pick<Node, 'id' | 'spec' | 'advertiseHost'> & {
  readonly description: Pick<Node['description'], 'hostname' | 'platform' | 'engineLabels'>
}

export type NodeMatcher = (node: NodeFacts) => boolean

/** Returns a node's value for one key, or undefined if the key is unknown. */
export type PropertyReader = (node: NodeFacts) => string | undefined

/** A parsed constraint. */
export interface Constraint {
  readonly key: string
  readonly operator: '==' | '!='
  readonly value: string
}

/**
 * Parses constraint expressions.
 * @throws INVALID_ARGUMENT with Docker's message
 */
export function parseConstraints(expressions: readonly string[]): readonly Constraint[] {
  return expressions.map(parseConstraint)
}

function parseConstraint(text: string): Constraint {
  if (text.length > CONSTRAINT_LENGTH_MAX) {
    throw invalidArgument(
      `constraint is too long; the limit is ${CONSTRAINT_LENGTH_MAX} characters`,
    )
  }
  const operator = (['!=', '=='] as const).find((candidate) => text.includes(candidate))
  if (operator === undefined) throw invalidArgument('constraint expected one operator from ==, !=')
  const position = text.indexOf(operator)
  const key = text.slice(0, position).trim()
  const value = text.slice(position + operator.length).trim()
  if (!KEY.test(key)) throw invalidArgument(`key '${key}' is invalid`)
  if (!VALUE.test(value)) throw invalidArgument(`value '${value}' is invalid`)
  return { key, operator, value }
}

/** The matcher for each list of expressions, which all replicas of a service share. */
const MATCHERS = new WeakMap<readonly string[], NodeMatcher>()

/** Whether `node` meets the constraints in `expressions`. No node meets an invalid constraint. */
export function meetsConstraintExpressions(
  expressions: readonly string[] | undefined,
  node: NodeFacts,
): boolean {
  return expressionMatcher(expressions)(node)
}

/** Whether the node exists, and meets the template's constraints. */
export function meetsPlacement(template: TaskSpec | undefined, node: Node | undefined): boolean {
  return node !== undefined && expressionMatcher(template?.Placement?.Constraints)(node)
}

/** Like {@link meetsConstraintExpressions}, for many nodes. The list must never change. */
export function expressionMatcher(expressions: readonly string[] | undefined): NodeMatcher {
  // Go clients send null for an empty list.
  if (!expressions?.length) return () => true
  let matcher = MATCHERS.get(expressions)
  if (matcher === undefined) {
    const matchers = maybeParseConstraints(expressions)?.map(matcherOf) ?? [() => false]
    matcher = (node) => matchers.every((matches) => matches(node))
    MATCHERS.set(expressions, matcher)
  }
  return matcher
}

/** Parses the constraints, or returns undefined if any is invalid. */
export function maybeParseConstraints(
  expressions: readonly string[],
): readonly Constraint[] | undefined {
  try {
    return parseConstraints(expressions)
  } catch (error) {
    if (error instanceof SwarmError) return undefined
    throw error
  }
}

function matcherOf({ key, operator, value }: Constraint): NodeMatcher {
  const wantsEqual = operator === '=='
  if (key.toLowerCase() === 'node.ip') {
    const range = parseIpv4Range(value.includes('/') ? value : `${value}/32`)
    return (node) =>
      range !== undefined && isInRange(parseIpv4(node.advertiseHost), range) === wantsEqual
  }
  const read = propertyReader(key)
  const expected = value.toLowerCase()
  return (node) => {
    const actual = read(node)
    if (actual === undefined) return false
    return (actual === expected || actual.toLowerCase() === expected) === wantsEqual
  }
}

/** Whether any node could have a value for the key. */
export function isKnownKey(key: string): boolean {
  return PROPERTIES.has(key.toLowerCase()) || /^(node\.ip$|(node|engine)\.labels\..)/i.test(key)
}

/** Returns the key of the node label that an unknown key was probably meant to name. */
export function intendedLabelKey(key: string): string {
  return `node.labels.${key.replace(/^(?:node\.)?(?:labels?\.)?/i, '')}`
}

/** Returns a function that reads the property with a constraint or spread key. */
export function propertyReader(key: string): PropertyReader {
  const lowerKey = key.toLowerCase()
  const [, owner, label] = /^(node|engine)\.labels\.(.+)$/is.exec(key) ?? []
  if (label === undefined) return PROPERTIES.get(lowerKey) ?? (() => undefined)
  return owner?.toLowerCase() === 'node'
    ? ({ spec }) => labelValue(spec.Labels, label)
    : ({ description }) => labelValue(description.engineLabels, label)
}

/** A name such as `constructor` must not find a member of every object. */
function labelValue(labels: Readonly<Record<string, string>> | undefined, name: string): string {
  const value = labels?.[name]
  return typeof value === 'string' ? value : ''
}

const PROPERTIES: ReadonlyMap<string, PropertyReader> = new Map<string, PropertyReader>([
  ['node.id', ({ id }) => id],
  ['node.hostname', ({ description }) => description.hostname],
  ['node.role', ({ spec }) => spec.Role],
  ['node.platform.os', ({ description }) => description.platform.os],
  ['node.platform.arch', ({ description }) => description.platform.architecture],
])
