/**
 * Splits a command into words as a shell does: quotes and backslashes keep spaces. Nothing else has
 * a meaning: `$`, `*`, `|` and `&&` are text. Source: go-shellwords, in its behaviour.
 */

const PART = /"((?:[^"\\]|\\.)*)"|'([^']*)'|((?:[^ \t\r\n"'\\]|\\.|\\$)+)/gs
const WORD = /(?:"(?:[^"\\]|\\.)*"|'[^']*'|[^ \t\r\n"'\\]|\\.|\\$)+/gs

/** The words; undefined when a quote is not closed. */
export function shellWords(text: string): string[] | undefined {
  if (text.replaceAll(WORD, '').trim() !== '') return undefined
  return Array.from(text.matchAll(WORD), ([word]) =>
    Array.from(
      word.matchAll(PART),
      ([, double, single, bare]) => single ?? (double ?? bare ?? '').replaceAll(/\\(.)/gs, '$1'),
    ).join(''),
  )
}
