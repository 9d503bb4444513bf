/**
 * Gives templates the labels of a task's node, as `.Node.Labels`.
 *
 * In Go, a missing key expands to an empty string, which would silently select another volume. Here
 * it is an error, unless the template gives a default with `nodeLabel NAME DEFAULT`. A value that
 * is unsafe in the field being expanded is left out of the map, and reading it is an error too.
 */
import type { TemplateFunction, TemplateFunctions } from '../../formats/go-template/evaluator.ts'
import { indexInto } from '../../formats/go-template/functions.ts'
import { TemplateError, fromByteString, toByteString } from '../../formats/go-template/value.ts'
import type { Value } from '../../formats/go-template/value.ts'
import type { Labels } from './spec.ts'

/** The values that each kind of field accepts. A `name` may become part of a path or an option. */
const VALUE_RULES = {
  text: { form: /^\P{Cc}*$/u, problem: 'contains a control character, such as a line break' },
  name: {
    form: /^[a-z\d][\w.:-]*$/i,
    problem:
      'cannot be used in a mount or a host name; it must start with a letter or digit, ' +
      'and contain only those and _ . : -',
  },
}

export type FieldKind = keyof typeof VALUE_RULES

export interface NodeLabelSource {
  readonly labels: Labels
  /** Supplies a value for a label that is missing, when a template is only being checked. */
  readonly sampleLabel?: ((name: string) => string) | undefined
}

/** Whether an error from a template is about a node label rather than about its syntax. */
export function isNodeLabelProblem(message: string): boolean {
  return message.includes(': node label "')
}

/** Returns the map for `.Node.Labels`, and the functions that read it. */
export function nodeLabelContext(
  { labels, sampleLabel }: NodeLabelSource,
  kind: FieldKind,
): Pick<Required<TemplateFunctions>, 'functions' | 'missing'> & { readonly map: Value } {
  const { form, problem } = VALUE_RULES[kind]
  const safe = Object.entries(labels).filter(([, value]) => form.test(value))
  const map = new Map(safe.map(([name, value]) => [toByteString(name), toByteString(value)]))
  const read = (key: Value, fallback?: Value): Value => {
    if (typeof key !== 'string') throw new TemplateError('a label name must be a string')
    if (map.has(key)) return map.get(key)
    const name = fromByteString(key)
    const subject = `node label ${JSON.stringify(name)}`
    if (Object.hasOwn(labels, name)) throw new TemplateError(`${subject} ${problem}`)
    const value = fallback ?? sampleLabel?.(name)
    if (value !== undefined) return value
    const advice = `set it, or give a default: {{nodeLabel ${JSON.stringify(name)} "DEFAULT"}}`
    throw new TemplateError(`${subject} is not set; ${advice}`)
  }
  const index = (value: Value, key: Value): Value =>
    value === map ? read(key) : indexInto(value, key)
  return {
    map,
    functions: new Map<string, TemplateFunction>([
      ['index', { arity: [1, 1_000], call: (value, ...keys) => keys.reduce(index, value) }],
      ['nodeLabel', { arity: [2, 2], call: read }],
    ]),
    missing(source, key) {
      if (source === map) return read(key)
      throw new TemplateError('no such key in the map')
    },
  }
}
