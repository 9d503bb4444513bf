/**
 * Splits a command into words like a shell: quotes and backslashes protect spaces. Nothing else is
 * special, so `$`, `*`, `|` and `&&` are literal. Behaviour follows go-shellwords.
 */

const PART = /"((?:[^"\\]|\\.)*)"|'([^']*)'|((?:[^ \t\r\n"'\\]|\\.|\\$)+)/gs
const WORD = /(?:"(?:[^"\\]|\\.)*"|'[^']*'|[^ \t\r\n"'\\]|\\.|\\$)+/gs

/** Returns the words, or undefined if a quote is not closed. */
export function shellWords(text: string): string[] | undefined {
  if (text.replaceAll(WORD, '').trim() !== '') return undefined
  return Array.from(text.matchAll(WORD), ([word]) =>
    Array.from(
      word.matchAll(PART),
      ([, double, single, bare]) => single ?? (double ?? bare ?? '').replaceAll(/\\(.)/gs, '$1'),
    ).join(''),
  )
}
