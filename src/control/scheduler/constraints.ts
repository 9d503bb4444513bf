/**
 * Placement constraints such as `node.labels.disk==ssd` or `node.role != worker`. Comparison
 * ignores case, a missing label counts as empty, and an unknown key never matches. The behaviour
 * follows SwarmKit's `manager/constraint/constraint.go`.
 */
import { SwarmError } from '../../base/errors.ts'
import { isInRange, parseIpv4, parseIpv4Range } from '../../base/ipv4.ts'
import type { Node } from '../../store/tables/nodes.ts'

/** Maximum length of a constraint, in characters. */
const CONSTRAINT_LENGTH_MAX = 1024

const KEY = /^[a-z_][a-z0-9\-_.]+$/i
const VALUE = /^[a-z0-9:\-_\s.*()?+[\]\\^$|/]+$/i

/** The parts of a node that constraints can refer to. */
type NodeFacts = Pick<Node, 'id' | 'spec' | 'advertiseHost'> & {
  readonly description: Pick<Node['description'], 'hostname' | 'platform' | 'engineLabels'>
}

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

function invalidArgument(message: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', message)
}

/** Whether `node` meets all of `constraints`. */
export function meetsConstraints(constraints: readonly Constraint[], node: NodeFacts): boolean {
  return constraints.every((constraint) => meets(constraint, node))
}

/** Whether `node` meets the constraints in `expressions`. No node meets an invalid constraint. */
export function meetsConstraintExpressions(
  expressions: readonly string[] | undefined,
  node: NodeFacts,
): boolean {
  if (expressions === undefined || expressions.length === 0) return true
  const constraints = maybeParseConstraints(expressions)
  return constraints !== undefined && meetsConstraints(constraints, node)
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

function meets(constraint: Constraint, node: NodeFacts): boolean {
  if (constraint.key.toLowerCase() === 'node.ip') return meetsAddress(constraint, node)
  const actual = nodeProperty(constraint.key, node)
  if (actual === undefined) return false
  const equal = actual.toLowerCase() === constraint.value.toLowerCase()
  return equal === (constraint.operator === '==')
}

function meetsAddress(constraint: Constraint, node: NodeFacts): boolean {
  const address = parseIpv4(node.advertiseHost)
  const range = parseIpv4Range(
    constraint.value.includes('/') ? constraint.value : `${constraint.value}/32`,
  )
  if (range === undefined) return false
  return isInRange(address, range) === (constraint.operator === '==')
}

/** Returns the node's value for a constraint or spread key, or undefined for an unknown key. */
export function nodeProperty(key: string, node: NodeFacts): string | undefined {
  const { description, spec } = node
  switch (key.toLowerCase()) {
    case 'node.id':
      return node.id
    case 'node.hostname':
      return description.hostname
    case 'node.role':
      return spec.Role
    case 'node.platform.os':
      return description.platform.os
    case 'node.platform.arch':
      return description.platform.architecture
    default:
      return (
        lookUpLabel(key, 'node.labels.', spec.Labels) ??
        lookUpLabel(key, 'engine.labels.', description.engineLabels)
      )
  }
}

function lookUpLabel(
  key: string,
  prefix: string,
  labels: Readonly<Record<string, string>> | undefined,
): string | undefined {
  if (key.length <= prefix.length || !key.toLowerCase().startsWith(prefix)) return undefined
  return labels?.[key.slice(prefix.length)] ?? ''
}
