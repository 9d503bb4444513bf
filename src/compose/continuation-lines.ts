/**
 * YAML requires the further lines of a quoted string, a `[list]` or a `{mapping}` to be indented
 * more than their key. Go's parser, which Docker's tools use, accepts any indentation there.
 */
import { CST, Lexer } from 'yaml'

/** Limits how much a file can grow. A line that needs more remains a syntax error. */
const PADDING_MAX = 64

/** Indents such lines, which changes neither a value nor the number of its line. */
export function indentContinuations(text: string): string {
  let result = ''
  let rest = text
  for (let span = findSpan(rest); span !== undefined; span = findSpan(rest)) {
    const [start, end] = span
    const column = Math.min(start - rest.lastIndexOf('\n', start), PADDING_MAX)
    result += rest.slice(0, start)
    result += rest.slice(start, end).replaceAll('\n', `\n${' '.repeat(column)}`)
    rest = rest.slice(end)
  }
  return result + rest
}

/** Finds the first such value that has several lines. The search ends at a malformed one. */
function findSpan(text: string): readonly [start: number, end: number] | undefined {
  let end = 0
  for (const { type, offset } of tokensOf(text)) {
    if (offset < end || !/-(?:quoted-scalar|start)$/.test(type) || type === 'doc-start') continue
    // At the start of a document, the value has no key whose indentation it must exceed.
    end = offset + valueLength(text.slice(offset))
    if (Number.isNaN(end)) return undefined
    if (!text.slice(offset, end).includes('\n')) continue
    return /^[ \t]*(?:#|\n|$)/.test(text.slice(end)) ? [offset, end] : undefined
  }
  return undefined
}

/** Returns NaN if the value at the start of `text` is not closed. */
function valueLength(text: string): number {
  let depth = 0
  for (const { type, offset, source } of tokensOf(text)) {
    if (/^flow-.*-start$/.test(type)) depth++
    else if (/^flow-(?:map|seq)-end$/.test(type)) depth--
    else if (type.endsWith('quoted-scalar') && !source.endsWith(source.charAt(0))) break
    if (depth === 0) return offset + source.length
  }
  return NaN
}

/** @yields the tokens that are part of the text, without the lexer's markers */
function* tokensOf(text: string): Generator<{ type: string; offset: number; source: string }> {
  let offset = 0
  let previous = ''
  for (const source of new Lexer().lex(text)) {
    if (source !== CST.SCALAR && source !== CST.DOCUMENT && source !== CST.FLOW_END) {
      yield { type: previous === CST.SCALAR ? '' : (CST.tokenType(source) ?? ''), offset, source }
      offset += source.length
    }
    previous = source
  }
}
