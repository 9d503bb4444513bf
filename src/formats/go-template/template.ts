/**
 * Go's templates, as Docker's users know them: what package `text/template` does with plain data,
 * without its methods, channels and function values.
 *
 *   text ─lexer─► tokens ─parser─► tree ─evaluator + functions─► text
 *
 * Untrusted: an expansion ends after a bounded number of steps, and reaches nothing but its data.
 */
import { SwarmError } from '../../base/errors.ts'
import { Evaluator } from './evaluator.ts'
import type { TemplateNames } from './evaluator.ts'
import { FUNCTIONS } from './functions.ts'
import { tokensOf } from './lexer.ts'
import { Parser } from './parser.ts'
import { TemplateFault } from './value.ts'
import type { Value } from './value.ts'

/** What a template works with, in bytes (`value.ts`). */
export interface TemplateWorld extends Partial<TemplateNames> {
  /** `functions` stand beside Go's own. */
  readonly data: Value
  /** The template is a secret itself: errors name the line, not what stands there. */
  readonly isSecret?: boolean
}

/** The template `source` filled in. @throws INVALID_ARGUMENT */
export function expandGoTemplate(source: string, world: TemplateWorld): string {
  if (!source.includes('{{')) return source
  const functions = new Map([...FUNCTIONS, ...(world.functions ?? [])])
  const place = { action: 0 }
  try {
    const tokens = tokensOf(source, place)
    const parsed = new Parser(tokens, place, new Set(functions.keys())).parse()
    return new Evaluator(parsed, { ...world, functions }, place).run(world.data)
  } catch (error) {
    if (!(error instanceof TemplateFault)) throw error
    const line = source.slice(0, place.action).split('\n').length
    const [action = ''] = source.slice(place.action).split('}}')
    const where = world.isSecret === true ? `, line ${line}` : ` ${shortened(action)}}}`
    throw new SwarmError('INVALID_ARGUMENT', `expanding template${where}: ${error.message}`)
  }
}

/** Longest part of a template in an error. */
const QUOTED_MAX = 80

function shortened(action: string): string {
  const text = Buffer.from(action, 'latin1').toString('utf8')
  return text.length > QUOTED_MAX ? `${text.slice(0, QUOTED_MAX)}…` : text
}
