/**
 * Placement constraints such as `node.labels.disk==ssd` or `node.role != worker`. Comparison
 * ignores case, a missing label counts as empty, and an unknown key never matches. The behaviour
 * follows SwarmKit's `manager/constraint/constraint.go`.
 */
import { invalidArgument } from '../../base/errors.ts'
import { isInRange, parseIpv4, parseIpv4Range } from '../../base/ipv4.ts'
import { CANARY_LABEL } from '../../store/specs/canary-labels.ts'
import type { ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** @limit services Placement constraint. */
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
  return expressions.map(parseConstraint).map((result) => {
    if (typeof result === 'string') throw invalidArgument(result)
    return result
  })
}

/** Returns the constraint, or the reason why it is invalid. */
export function parseConstraint(text: string): Constraint | string {
  if (text.length > CONSTRAINT_LENGTH_MAX)
    return `constraint is too long; the limit is ${CONSTRAINT_LENGTH_MAX} characters`
  const operator = (['!=', '=='] as const).find((candidate) => text.includes(candidate))
  if (operator === undefined) return 'constraint expected one operator from ==, !='
  const position = text.indexOf(operator)
  const key = text.slice(0, position).trim()
  const value = text.slice(position + operator.length).trim()
  if (!KEY.test(key)) return `key '${key}' is invalid`
  return VALUE.test(value) ? { key, operator, value } : `value '${value}' is invalid`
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
    const matchers = expressions.map(parseConstraint).map(matcherOf)
    matcher = (node) => matchers.every((matches) => matches(node))
    MATCHERS.set(expressions, matcher)
  }
  return matcher
}

function matcherOf(constraint: Constraint | string): NodeMatcher {
  if (typeof constraint === 'string') return () => false
  const { key, operator, value } = constraint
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

/** A node property that a service depends on. A spread preference has no value. */
export interface PlacementTerm {
  /** The name of the node label, unless the key is another property. */
  readonly label: string | undefined
  readonly key: string
  readonly value?: string
}

/** Returns the node properties in a service's constraints, preferences and choice of canaries. */
export function placementTerms({ TaskTemplate, Labels }: ServiceSpec): PlacementTerm[] {
  const { Constraints, Preferences } = TaskTemplate.Placement ?? {}
  const constraints = [Constraints ?? [], Labels?.[CANARY_LABEL] ?? []].flat().map(parseConstraint)
  const spreads = (Preferences ?? []).flatMap(({ Spread }) => Spread?.SpreadDescriptor ?? [])
  return [
    ...constraints.filter((constraint) => typeof constraint !== 'string'),
    ...spreads.map((key) => ({ key })),
  ].map((term) => ({ ...term, label: /^node\.labels\.(.+)$/is.exec(term.key)?.[1] }))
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
