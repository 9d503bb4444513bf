/**
 * Implements Go templates, which Docker users are familiar with. It covers the behaviour of package
 * `text/template` on plain data; methods, channels and function values are not supported.
 *
 *   text ─lexer─► tokens ─parser─► tree ─evaluator + functions─► text
 *
 * Templates are untrusted, so an expansion has a step limit and can access only its own data.
 */
import { SwarmError } from '../../base/errors.ts'
import { Evaluator, type TemplateFunctions } from './evaluator.ts'
import { FUNCTIONS } from './functions.ts'
import { tokenize } from './lexer.ts'
import { Parser } from './parser.ts'
import { TemplateError, type Value } from './value.ts'

/** The data and functions available to a template. Strings are byte strings (`value.ts`). */
export interface TemplateContext extends Partial<TemplateFunctions> {
  /** The initial value of dot. Any `functions` are added to the built-in ones. */
  readonly data: Value
  /**
   * Set if the template is secret. Errors then give a line number instead of quoting the template.
   */
  readonly isSecret?: boolean
}

/** Expands the template `source`. @throws INVALID_ARGUMENT */
export function expandGoTemplate(source: string, context: TemplateContext): string {
  if (!source.includes('{{')) return source
  const functions = new Map([...FUNCTIONS, ...(context.functions ?? [])])
  const position = { action: 0 }
  try {
    const tokens = tokenize(source, position)
    const parsed = new Parser(tokens, position, new Set(functions.keys())).parse()
    return new Evaluator(parsed, { ...context, functions }, position).run(context.data)
  } catch (error) {
    if (!(error instanceof TemplateError)) throw error
    const line = source.slice(0, position.action).split('\n').length
    const [action = ''] = source.slice(position.action).split('}}')
    const location = context.isSecret === true ? `, line ${line}` : ` ${excerpt(action)}}}`
    throw new SwarmError('INVALID_ARGUMENT', `expanding template${location}: ${error.message}`)
  }
}

/** Maximum length of a template excerpt in an error. */
const EXCERPT_LENGTH_MAX = 80

function excerpt(action: string): string {
  const text = Buffer.from(action, 'latin1').toString('utf8')
  return text.length > EXCERPT_LENGTH_MAX ? `${text.slice(0, EXCERPT_LENGTH_MAX)}…` : text
}
